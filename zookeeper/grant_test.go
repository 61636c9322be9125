package zookeeper

import (
	"testing"

	"github.com/go-zookeeper/zk"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/zookeeper/internal/zkclient"
)

// markedWaiter returns a claim whose turn has come, and whose node is still marked as waiting.
func markedWaiter(t *testing.T, st *store) *expect.Claim {
	t.Helper()
	holder, c := taken(t, st, "n"), waiting(st, "n")
	wantHeld(t, c)
	stateOf(c).evictDeadWaiter(expect.Context(t))
	expect.Free(t, holder)
	return c
}

func TestTake_WriteOfItsTurnFails_IsNotGranted(t *testing.T) {
	t.Parallel()
	z, o := sharedServer(t)
	c := markedWaiter(t, storeOn(t, z.Addrs(), o))
	_, err := admin(t, z).SetACL(stateOf(c).node, zk.WorldACL(zk.PermRead), anyVersion)
	must(t, err)
	if err := c.Take(expect.Context(t)); err == nil || c.State != driver.Unknown {
		t.Errorf("state %d and error %v, want Unknown: a later waiter can still delete the node", c.State, err)
	}
}

func TestTake_WrittenNodeIsFoundAgain_TokenIsItsCreation(t *testing.T) {
	t.Parallel()
	z, o := sharedServer(t)
	c := markedWaiter(t, storeOn(t, z.Addrs(), o))
	created := stateOf(c).zxid
	stateOf(c).inDoubt = true
	must(t, c.Take(expect.Context(t)))
	if c.Token != created {
		t.Errorf("token %d, want %d", c.Token, created)
	}
}

func TestBehind_OlderNodeWasWrittenLater_IsAPredecessor(t *testing.T) {
	p := &claimState{zxid: 5}
	if !p.behind(zkclient.Stat{Czxid: 4, Mzxid: 6, EphemeralOwner: 1}) {
		t.Error("a write has moved the holder behind its waiter")
	}
}

func TestTrust_SecondLockOnASession_CountsFromTheSessionsProof(t *testing.T) {
	t.Parallel()
	z, o := sharedServer(t)
	st := storeOn(t, z.Addrs(), o)
	taken(t, st, "first")
	c := claim(st, "second")
	for _, op := range []driver.Op{driver.Take, driver.Renew} {
		from := c.TrustedFrom(t, op)
		if late := from.Sub(stateOf(c).s.ConfirmedAt()); late > 0 {
			t.Errorf("operation %d counts from %v after the session's last proof", op, late)
		}
	}
}
