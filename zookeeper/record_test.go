package zookeeper

import (
	"errors"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/go-zookeeper/zk"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/contract"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/golden"
)

func wantRecord(t *testing.T, st *store, name string, want int64) {
	t.Helper()
	if got, err := st.ReadRecord(t.Context(), name); got != want || err != nil {
		t.Errorf("the record of %q is %d, %v; want %d", name, got, err, want)
	}
}

func TestRecord_OneServer(t *testing.T) {
	t.Parallel()
	z, ctx := testserver.NeedZooKeeper(t, testserver.ZooKeeperOptions{Own: true}), t.Context()
	c, st := admin(t, z), storeOn(t, z.Addrs(), options(z))

	t.Run("Format", func(t *testing.T) {
		for _, row := range golden.Rows(t, "zookeeper success") {
			millis, err := strconv.ParseInt(row[2], 10, 64)
			must(t, err)
			must(t, st.RaiseRecord(ctx, golden.Name(t, row[0]), millis))
			data, stat, err := c.Get(row[1])
			must(t, err)
			if string(data) != row[2] || stat.EphemeralOwner != 0 {
				t.Errorf("the node has %q and %+v, docs/internals/format.md says %q", data, stat, row)
			}
		}
		for e, err := range st.List(ctx, "") {
			t.Errorf("List: %+v, %v", e, err)
		}
	})

	t.Run("Malformed", func(t *testing.T) {
		for _, data := range []string{"", "soon", "0", "-5", "253402300800000"} {
			must(t, st.RaiseRecord(ctx, "bad", 1))
			_, err := c.Set(st.recordPath("bad"), []byte(data), anyVersion)
			must(t, err)
			_, err = st.ReadRecord(ctx, "bad")
			for _, err := range []error{err, st.RaiseRecord(ctx, "bad", 1)} {
				if !errors.Is(err, lock.ErrRefused) || !strings.Contains(err.Error(), st.recordPath("bad")) {
					t.Errorf("%q: got %v, want ErrRefused with the node", data, err)
				}
			}
			must(t, st.RemoveRecord(ctx, "bad"))
			wantRecord(t, st, "bad", 0)
		}
	})

	t.Run("ReplacedDuringRaise", func(t *testing.T) {
		must(t, st.RaiseRecord(ctx, "replaced", 5))
		must(t, st.withSession(ctx, func(s *session) error {
			stale, err := s.readRecord(ctx, st.recordPath("replaced"))
			must(t, err)
			must(t, st.RemoveRecord(ctx, "replaced"))
			must(t, st.RaiseRecord(ctx, "replaced", 100))
			if err := s.raise(ctx, stale, 7); !errors.Is(err, zk.ErrBadVersion) {
				t.Errorf("got %v, want ErrBadVersion", err)
			}
			return nil
		}))
		wantRecord(t, st, "replaced", 100)
	})

	t.Run("ACLOfThePrefix", func(t *testing.T) {
		must(t, c.AddAuth("digest", []byte("app:old")))
		want := slices.Concat(zk.DigestACL(zk.PermAll, "app", "old"), zk.DigestACL(zk.PermAll, "app", "new"))
		_, err := c.Create("/two", nil, 0, want)
		must(t, err)
		as := func(password string) *store {
			return storeOn(t, z.Addrs(), Options{Tick: z.Tick, Prefix: "/two", User: "app", Password: password})
		}
		old, rotated := as("old"), as("new")
		must(t, old.RaiseRecord(ctx, "job", 5))
		for _, path := range []string{old.records(), old.recordPath("job")} {
			if got, _, err := c.GetACL(path); err != nil || !slices.Equal(got, want) {
				t.Errorf("%s has the ACL %v, %v; want %v", path, got, err, want)
			}
		}
		wrong, err := newStore(contract.WithReadOnly(ctx), z.Addrs(), Options{Tick: z.Tick, Prefix: "/two", User: "app", Password: "wrong"}, nil)
		must(t, err)
		defer func() { must(t, wrong.Close()) }()
		if _, err := wrong.ReadRecord(ctx, "job"); !errors.Is(err, lock.ErrRefused) {
			t.Errorf("got %v, want ErrRefused", err)
		}
		must(t, rotated.RaiseRecord(ctx, "job", 6))
		wantRecord(t, old, "job", 6)
		must(t, rotated.RemoveRecord(ctx, "job"))
	})

	t.Run("PrefixDeleted", func(t *testing.T) {
		st := storeOn(t, z.Addrs(), Options{Tick: z.Tick, Prefix: "/deleted"})
		must(t, c.Delete("/deleted", anyVersion))
		wantRecord(t, st, "job", 0)
		must(t, st.RemoveRecord(ctx, "job"))
		must(t, st.RaiseRecord(ctx, "job", 5))
		wantRecord(t, st, "job", 5)
	})
}

// A leader without its followers answers reads and sync until syncLimit has passed.
func TestReadRecord_LeaderWithoutQuorum(t *testing.T) {
	t.Parallel()
	z := testserver.NeedZooKeeper(t, testserver.ZooKeeperOptions{Own: true, Members: 3})
	leader := z.Leader(t.Context())
	if leader == nil {
		t.Fatal("no leader")
	}
	st := storeOn(t, []string{leader.Addr()}, options(z))
	must(t, st.RaiseRecord(t.Context(), "job", 5))
	for _, m := range z.Members {
		if m != leader {
			must(t, m.Pause())
			defer func() { must(t, m.Resume()) }()
		}
	}
	if got, err := st.ReadRecord(t.Context(), "job"); !errors.Is(err, lock.ErrUnavailable) {
		t.Errorf("got %d, %v; want ErrUnavailable", got, err)
	}
}
