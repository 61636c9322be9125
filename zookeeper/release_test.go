package zookeeper

import (
	"context"
	"testing"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func TestFree_SearchForAnUnansweredCreateFails_IsNotGone(t *testing.T) {
	t.Parallel()
	z, o := sharedServer(t)
	st := storeOn(t, z.Addrs(), o)
	c := taken(t, st, "n")
	stateOf(c).node = "" // as if the reply to its creation had been lost
	stateOf(c).inDoubt = true
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	if state, err := stateOf(c).free(canceled); state != driver.Unknown {
		t.Fatalf("state %d and error %v, want Unknown: the node still exists", state, err)
	}
	expect.Free(t, c)
	if left := childrenOf(t, admin(t, z), st.queue("n")); len(left) > 0 {
		t.Errorf("the second Free left %q", left)
	}
}
