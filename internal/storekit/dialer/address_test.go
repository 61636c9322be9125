package dialer

import (
	"context"
	"net"
	"testing"
	"time"
)

func TestDial_RemovedNameIsSkippedOnlyWhileAnotherResolves(t *testing.T) {
	notFound, failure := &net.DNSError{IsNotFound: true}, &net.DNSError{IsTemporary: true}
	inNetwork(t, nil, func(t *testing.T, n *network) {
		var errs map[string]error
		n.config.Lookup = func(_ context.Context, host string) (addrs []string, err error) {
			n.set(func() { err = errs[host] })
			return []string{map[string]string{"db.test": first, "other.test": second}[host]}, err
		}
		open := n.want(first, 0)
		n.Lookup(t.Context(), "other.test")
		for _, step := range []struct {
			what       string
			own, other error
			dials      bool
		}{
			{"no name exists", notFound, notFound, true},
			{"its lookups fail", failure, nil, true},
			{"it was removed", notFound, nil, false},
			{"DNS fails after the removal", failure, failure, false},
			{"it is back", nil, nil, true},
			{"it expires from a cache first", notFound, nil, false},
			{"the other follows", notFound, notFound, false},
			{"the outage lasts", notFound, notFound, true},
		} {
			n.set(func() { errs = map[string]error{"db.test": step.own, "other.test": step.other} })
			if _, err := n.Dial(t.Context(), "tcp", name); (err == nil) != step.dials || (len(n.Addrs(name)) > 0) != step.dials {
				t.Errorf("%s: got %v, and the addresses %v", step.what, err, n.Addrs(name))
			}
			time.Sleep(time.Minute + time.Second)
			if !works(open) {
				t.Fatalf("%s: the connection was closed", step.what)
			}
		}
	})
}

func TestMoved_PartialAnswersAreNoMove(t *testing.T) {
	inNetwork(t, nil, func(t *testing.T, n *network) {
		lookups := 0
		n.config.Lookup = func(context.Context, string) (addrs []string, _ error) {
			n.set(func() { addrs = []string{[]string{first, second, third}[lookups%3]}; lookups++ })
			return addrs, nil
		}
		a, b := n.want(first, 0), n.want(second, 0)
		for range 100 {
			if Moved(a) || Moved(b) || !works(a) || !works(b) {
				t.Fatal("a connection counts as moved")
			}
			time.Sleep(time.Second)
		}
		n.set(func() {
			if lookups > 40 {
				t.Errorf("%d lookups in 100 s", lookups)
			}
		})
	})
}

func TestMoved_FollowsSoonAfterADialHasSeenTheMove(t *testing.T) {
	inNetwork(t, []string{first}, func(t *testing.T, n *network) {
		old := n.want(first, 0)
		n.set(func() { n.addrs = []string{second} })
		n.want(second, 0)
		time.Sleep(3 * time.Second)
		if !Moved(old) {
			t.Error("the connection does not count as moved")
		}
	})
}
