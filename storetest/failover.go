package storetest

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"
)

// failoverTimeout leaves time for several elections on a busy machine.
const failoverTimeout = 3 * time.Minute

// RunReplicated is [Run] on the servers of [StartReplicated].
func RunReplicated(t *testing.T, test func(t *testing.T, s *Store), kinds ...Kind) {
	t.Helper()
	run(t, test, kinds, StartReplicated)
}

// StartReplicated is [StartStock] for a store that can lose a server:
//
//	Redis             a master, two replicas, and three Sentinels that promote one after 5 s
//	Redlock           three independent servers, the first of which counts as the leader
//	etcd, ZooKeeper   three members
//	Postgres, table   a primary, and an asynchronous standby that is promoted after 5 s
//
// It always starts its own servers, and ignores INTERLOCK_REDIS_URL and the like. Keep the test's
// own data in a Store from [Start], because a failover can lose it.
func StartReplicated(t testing.TB, kind Kind) *Store {
	t.Helper()
	d, err := startReplicated(t.Context(), kind, setup{stock: true, tempDir: t.TempDir})
	return newStore(t, kind, d, err)
}

// Failover kills the leader without warning, and returns when another server leads. That takes
// seconds, so work in other goroutines to see the outage. The old leader never returns.
//
// Failover calls t.Fatal unless s is from [StartReplicated], and has not failed over yet.
func (s *Store) Failover(t testing.TB) {
	t.Helper()
	if err := s.changeCluster(t.Context(), failOver); err != nil {
		t.Fatalf("storetest: Failover of %s: %v", s.Kind, err)
	}
}

func failOver(ctx context.Context, c *cluster) error {
	leader, err := c.findLeader(ctx)
	if err != nil {
		return err
	}
	c.failedOver = true
	if err := errors.Join(leader.Kill(), c.resumeFollowers()); err != nil {
		return err
	}
	return c.elect(ctx)
}

// StopReplication keeps the leader's writes from all other servers, until [Store.Failover] or the
// end of t. Redis and Postgres go on granting locks, though Redis not with replicas=1 in the URL.
// The other stores grant and renew none, because they have no majority.
//
// It calls t.Fatal as Failover does, and on a Redis older than 6.2.
func (s *Store) StopReplication(t testing.TB) {
	t.Helper()
	err := s.changeCluster(t.Context(), func(ctx context.Context, c *cluster) error {
		if c.resume != nil {
			return nil
		}
		leader, err := c.leader(ctx)
		if err != nil {
			return err
		}
		t.Cleanup(func() { // before the Lockers close
			c.mu.Lock()
			defer c.mu.Unlock()
			if err := c.resumeFollowers(); err != nil {
				t.Errorf("storetest: resume the replication of %s: %v", s.Kind, err)
			}
		})
		c.isolated = leader
		c.resume, err = c.isolate(ctx, leader)
		return err
	})
	if err != nil {
		t.Fatalf("storetest: StopReplication of %s: %v", s.Kind, err)
	}
}

func (s *Store) changeCluster(ctx context.Context, change func(context.Context, *cluster) error) error {
	if s.deployment == nil || s.deployment.cluster == nil {
		return errors.New("it needs a Store from StartReplicated or RunReplicated")
	}
	c := s.deployment.cluster
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.failedOver {
		return errors.New("it has lost its leader already: start another Store")
	}
	ctx, cancel := context.WithTimeout(ctx, failoverTimeout)
	defer cancel()
	return change(ctx, c)
}

type member interface {
	Pause() error
	Resume() error
	Kill() error
}

// cluster is the state of a replicated store, and the steps that differ between the stores.
type cluster struct {
	leader  func(context.Context) (member, error)
	isolate func(ctx context.Context, leader member) (resume func() error, err error)
	elect   func(context.Context) error // returns when the killed leader is replaced

	mu         sync.Mutex
	isolated   member       // the leader whose writes are held back; it may have resigned since
	resume     func() error // nil unless replication is stopped
	failedOver bool
}

func (c *cluster) findLeader(ctx context.Context) (member, error) {
	if c.resume != nil {
		return c.isolated, nil
	}
	return c.leader(ctx)
}

func (c *cluster) resumeFollowers() error {
	resume := c.resume
	if resume == nil {
		return nil
	}
	c.resume = nil
	return resume()
}
