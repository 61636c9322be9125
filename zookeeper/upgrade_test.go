package zookeeper

import (
	"crypto/rand"
	"errors"
	"testing"
	"time"

	"github.com/go-zookeeper/zk"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// kinds are the kinds of locks.
var kinds = map[string]lock.Option{"exclusive": lock.WithToken(), "shared": lock.Shared(), "slots": lock.Slots(3)}

func TestFormat1HolderIsRespected(t *testing.T) {
	t.Parallel()
	z := testserver.NeedZooKeeper(t, testserver.ZooKeeperOptions{Own: true})
	c, l := admin(t, z), lockerOn(t, z.Addrs(), options(z))
	for name, kind := range kinds {
		id, queue := rand.Text(), "/interlock/"+name+"~"
		_, err := c.Create(queue, nil, 0, zk.WorldACL(zk.PermAll))
		must(t, err)
		old, err := c.Create(queue+"/"+id+"~", []byte("30000 old:1"), zk.FlagEphemeral|zk.FlagSequence, zk.WorldACL(zk.PermAll))
		must(t, err)
		_, err = l.TryAcquire(t.Context(), name, kind)
		if held, ok := errors.AsType[*lock.HeldError](err); !ok || held.Owner != "old:1" {
			t.Fatalf("%s: TryAcquire: %v, want it held by old:1", name, err)
		}
		got := expect.InBackground(t, l, name, kind)
		within(t, 30*time.Second, "it watches the old node", func() bool { return watches(t, z) == 1 })
		all, err := lock.Inspect(t.Context(), l, name)
		if err != nil || len(all) != 2 || all[0].ID != id || all[0].Waits || !all[1].Waits {
			t.Fatalf("%s: Inspect: %+v, %v", name, all, err)
		}
		if err := lock.Break(t.Context(), l, all[0]); !errors.Is(err, lock.ErrUnsupported) {
			t.Errorf("%s: Break: %v, want ErrUnsupported", name, err)
		}
		must(t, c.Delete(old, -1))
		must(t, expect.Next(t, "the hand-off", got).Release(t.Context()))
	}
}
