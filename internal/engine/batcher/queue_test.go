package batcher

import (
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"

	"github.com/interlock-go/lock/driver"
)

// TestQueuesAgainstAList plays random pushes, removals and batches.
func TestQueuesAgainstAList(t *testing.T) {
	for seed := range uint64(200) {
		random, sameName := rand.New(rand.NewPCG(seed, 0)), seed%2 == 0
		b := newBacklog(4, sameName)
		var waiting []*Request
		for step := 0; step < 200 || len(waiting) > 0; step++ {
			switch n := random.IntN(8); {
			case n < 5 && step < 200:
				r := &Request{Claim: driver.Claim{Op: []driver.Op{driver.Take, driver.Free}[n%2], Name: strconv.Itoa(random.IntN(6))}}
				b.push(r)
				waiting = append(waiting, r)
			case n == 5 && len(waiting) > 0:
				i := random.IntN(len(waiting))
				waiting[i].queue.remove(waiting[i])
				waiting = slices.Delete(waiting, i, i+1)
			default:
				batch := b.takes[levelFull].fill(b.urgent[levelFull].fill(make([]*Request, 0, 1+random.IntN(4))))
				names := make(map[string]bool)
				for _, r := range batch {
					first := slices.IndexFunc(waiting, func(o *Request) bool { return o.Claim.Name == r.Claim.Name && o.Claim.Op == r.Claim.Op })
					if first < 0 || waiting[first] != r || names[r.Claim.Name] {
						t.Fatalf("seed %d: a request was removed, is out of order, or repeats a name", seed)
					}
					names[r.Claim.Name] = !sameName
					waiting = slices.Delete(waiting, first, first+1)
				}
				for _, r := range waiting {
					if !names[r.Claim.Name] && (len(batch) < cap(batch) || r.Claim.Op == driver.Free && batch[len(batch)-1].Claim.Op == driver.Take) {
						t.Fatalf("seed %d: a request that fits stayed behind", seed)
					}
				}
			}
			if b.len() != len(waiting) {
				t.Fatalf("seed %d: %d requests are pending, want %d", seed, b.len(), len(waiting))
			}
		}
	}
}
