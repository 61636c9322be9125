package leader_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/child"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/leader"
	_ "github.com/interlock-go/lock/redis"
)

// TestKilledLeader: a leader in another process is killed, and this one follows it. The
// child runs the same test.
func TestKilledLeader(t *testing.T) {
	url := os.Getenv("LEADER_TEST_URL")
	isChild := url != ""
	if !isChild {
		url = testserver.NeedRedis(t, testserver.RedisOptions{}).URL() + "?fencing=counter"
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	l, err := lock.Open(ctx, url, lock.TTL(time.Second))
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	within := leader.StopWithin(500 * time.Millisecond)
	if isChild {
		_ = leader.Run(ctx, l, "killed-leader", func(ctx context.Context, term leader.Term) error {
			fmt.Println(term.Token)
			<-ctx.Done()
			return nil
		}, within, leader.LockOptions(lock.Owner("child")))
		return
	}

	cmd := child.Self("LEADER_TEST_URL=" + url)
	cmd.Args = append(cmd.Args, "-test.run=^TestKilledLeader$", "-test.timeout=1m")
	lines := make(chan string, 1)
	process, err := child.Start(cmd, func(line []byte) bool {
		select {
		case lines <- string(line):
		default:
		}
		return false
	})
	expect.OK(t, err)
	defer process.Kill()
	var first string
	select {
	case first = <-lines:
	case <-process.Ended(): // at its timeout at the latest
		t.Fatalf("waiting for the child to lead: %s", process.Why())
	}
	var token lock.Token
	if _, err := fmt.Sscan(first, &token); err != nil {
		t.Fatalf("the child says %q: %v", first, err)
	}
	expect.Within(t, 30*time.Second, "Of to name the child", func() bool {
		e, err := leader.Of(ctx, l, "killed-leader")
		return err == nil && e != nil && e.Owner == "child"
	})

	process.Kill()
	killed, done := time.Now(), errors.New("done")
	err = leader.Run(ctx, l, "killed-leader", func(_ context.Context, term leader.Term) error {
		t.Logf("leads %v after the kill", time.Since(killed))
		if term.Token <= token {
			t.Errorf("token %d after the child's %d", term.Token, token)
		}
		return done
	}, within)
	if !errors.Is(err, done) {
		t.Errorf("waiting to follow the child: %v", err)
	}
}
