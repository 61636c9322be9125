package zookeeper

import (
	"testing"

	"github.com/go-zookeeper/zk"
)

// If a claim writes a slot number that another has just taken, it then takes another one.
func TestSlotOfAnother(t *testing.T) {
	t.Parallel()
	z, o := sharedServer(t)
	st, admin := storeOn(t, z.Addrs(), o), admin(t, z)
	holder, next := taken(t, st, "n"), waiting(st, "n")
	next.Others = 2
	if err := next.Take(t.Context()); err == nil {
		t.Fatal("one of three slots beside a holder who has the lock alone")
	}
	_, err := admin.Create(st.queue("n")+"/"+nodeName("01J6PJ2QKX5V7MZ4T3N6RABCDE", 1, 2), []byte("12000#0 web-1:4711"),
		zk.FlagEphemeral|zk.FlagSequence, zk.WorldACL(zk.PermAll))
	must(t, err)
	must(t, holder.Free(t.Context()))
	must(t, next.Take(t.Context()))
	if next.Slot != 2 {
		t.Errorf("it has slot %d of 3, want the second: another has the first", next.Slot)
	}
	must(t, next.Free(t.Context()))
}
