package zookeeper

import (
	"bytes"
	"encoding/binary"
	"hash/adler32"
	"math"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/go-zookeeper/zk"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// setCounter sets the counter from which the children of a node get their
// numbers, in the server's snapshot: to count as far takes weeks.
func setCounter(t testing.TB, z *testserver.ZooKeeper, path string, n int32) {
	t.Helper()
	must(t, z.Kill())
	must(t, z.Restart()) // it writes a snapshot when it starts
	must(t, z.Kill())
	files, err := filepath.Glob(filepath.Join(testserver.NeedDir(t, z.Members[0]), "data", "version-2", "snapshot.*"))
	must(t, err)
	if len(files) == 0 {
		t.Fatal("the server has no snapshot")
	}
	for _, file := range files {
		text, err := os.ReadFile(file)
		must(t, err)
		at := bytes.Index(text, append(binary.BigEndian.AppendUint32(nil, uint32(len(path))), path...))
		if at < 0 {
			continue
		}
		at += 4 + len(path)
		if data := int32(binary.BigEndian.Uint32(text[at:])); data > 0 {
			at += int(data)
		}
		const aclTimesVersion = 8 + 4*8 + 4
		binary.BigEndian.PutUint32(text[at+4+aclTimesVersion:], uint32(n))
		end := len(text) - 13 // the checksum, and "/"
		binary.BigEndian.PutUint64(text[end:], uint64(adler32.Checksum(text[:end])))
		must(t, os.WriteFile(file, text, 0o600))
	}
	must(t, z.Restart())
}

// When the counter of a queue is used up, the server gives the same number to
// many nodes, and negative ones between them.
func TestCounterUsedUp(t *testing.T) {
	t.Parallel()
	z := testserver.NeedZooKeeper(t, testserver.ZooKeeperOptions{Own: true, KeepContainers: true, Settings: []string{"digest.enabled=false"}})
	c := admin(t, z)
	_, err := c.Create("/interlock", nil, 0, zk.WorldACL(zk.PermAll))
	must(t, err)
	_, err = c.CreateContainer("/interlock/n~", nil, zk.FlagContainer, zk.WorldACL(zk.PermAll))
	must(t, err)
	setCounter(t, z, "/interlock/n~", math.MaxInt32-20)
	var lockers []lock.Locker
	for range 4 {
		lockers = append(lockers, lockerOn(t, z.Addrs(), options(z)))
	}
	var (
		wg      sync.WaitGroup
		mu      sync.Mutex
		inside  int
		doubles int
		grants  int
		last    lock.Token
	)
	for i := range 12 {
		wg.Go(func() {
			for range 40 {
				h, err := lockers[i%4].Acquire(expect.Context(t), "n", lock.TTL(ttl), lock.WithToken(), lock.MaxWait(time.Minute))
				if err != nil {
					t.Error(err)
					return
				}
				token, _ := h.Token()
				mu.Lock()
				grants++
				if inside++; inside > 1 || token <= last {
					doubles++
				}
				last = token
				mu.Unlock()
				time.Sleep(time.Millisecond) // the work
				mu.Lock()
				inside--
				mu.Unlock()
				must(t, h.Release(t.Context()))
			}
		})
	}
	wg.Wait()
	path, err := admin(t, z).Create("/interlock/n~/x~", nil, zk.FlagEphemeral|zk.FlagSequence, zk.WorldACL(zk.PermAll))
	must(t, err)
	t.Logf("%d grants, then the server gives %s", grants, path)
	if doubles > 0 {
		t.Errorf("two held the lock, or a token went back, in %d of %d grants", doubles, grants)
	}
	if grants < 100 || path != "/interlock/n~/x~2147483647" {
		t.Errorf("after %d grants the counter stands at %s: the test is wrong", grants, path)
	}
}
