package redis

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

const holdersKey = lockKey + ":holders"

func (st *store) slotClaim(others int) claim {
	c := st.claim("n")
	c.Others, c.TTL = others, time.Hour
	return c
}

func TestAcquire_LargeSemaphoreReadsFewHolders(t *testing.T) {
	t.Parallel()
	const slots = 300
	srv := startServer(t, "--slowlog-log-slower-than", "0") // it lists the commands of scripts too
	ctx, admin, s := t.Context(), srv.admin(), openStore(t, srv.url(""))
	holders := make([]claim, slots)
	for i := range holders {
		holders[i] = s.slotClaim(slots - 1)
		must(t, holders[i].Take(ctx))
	}
	waiter := s.slotClaim(slots - 1)
	waiter.queue(t)
	must(t, admin.SlowLogReset(ctx).Err())
	must(t, holders[100].Free(ctx))
	must(t, waiter.Take(ctx))
	if waiter.Slot != holders[100].Slot {
		t.Errorf("the waiter has slot %d, want %d", waiter.Slot, holders[100].Slot)
	}
	log, err := admin.SlowLogGet(ctx, 128).Result()
	must(t, err)
	reads := 0
	for _, command := range log {
		if a := command.Args; strings.EqualFold(a[0], "zrange") && a[1] == holdersKey {
			if reads++; a[2] != a[3] {
				t.Errorf("%q reads several holders", a)
			}
		}
	}
	if reads == 0 || reads > 30 {
		t.Errorf("a release and a grant read %d of %d holders", reads, slots)
	}
}

// semaphoreModel changes a semaphore in each way that concerns its index, and knows what the
// server must answer.
type semaphoreModel struct {
	*testing.T
	s       *store
	admin   *goredis.Client
	holders []claim
}

// grant returns the driver.Answer.Slot that a new claim must get, and whether it fits.
func (m *semaphoreModel) grant(others int) (slot int, fits bool) {
	room, taken := others, map[int]bool{}
	for _, h := range m.holders {
		room, taken[h.Slot] = min(room, h.Others), true
	}
	for others != driver.Any && (slot == 0 || taken[slot]) {
		slot++
	}
	return slot, len(m.holders) <= room
}

func (m *semaphoreModel) take(others int) {
	c := m.s.slotClaim(others)
	slot, fits := m.grant(others)
	switch err := c.Take(m.Context()); {
	case fits && err == nil && c.Slot == slot:
		m.holders = append(m.holders, c)
	case fits || !errors.Is(err, expect.ErrHeld):
		m.Fatalf("%d others beside %d holders: slot %d, %v; want slot %d, fits %t", others, len(m.holders), c.Slot, err, slot, fits)
	}
}

func (m *semaphoreModel) member(c claim) string {
	return fmt.Sprintf("%s %d%s-%d %s", c.ID, c.Others, m.s.entry(c).slot, m.s.entry(c).granted, c.Owner)
}

// end ends the hold of c by a release, by expiry or by Break.
func (m *semaphoreModel) end(c claim, way int) {
	switch way {
	case 0:
		must(m.T, m.admin.ZAdd(m.Context(), holdersKey, goredis.Z{Score: 1, Member: m.member(c)}).Err())
	case 1:
		c.Keep = time.Hour
		must(m.T, c.Free(m.Context()))
		must(m.T, m.s.keyspace.Revoke(m.Context(), m.admin, driver.Entry{Name: "n", ID: c.ID}))
	case 2: // the reply to its Take was lost
		m.s.entry(c).slot = ""
		fallthrough
	default:
		must(m.T, c.Free(m.Context()))
	}
}

func TestAcquire_SlotsAreDistinctAfterAnyChange(t *testing.T) {
	t.Parallel()
	const others = 2 * minIndexed
	srv := startServer(t)
	ctx, m := t.Context(), &semaphoreModel{T: t, s: openStore(t, srv.url("")), admin: srv.admin()}
	random, indexed := rand.New(rand.NewPCG(1, 2)), 0
	for range 2000 {
		switch step := random.IntN(200); {
		case step < 2:
			m.take([]int{others - 8, others + 8, driver.Any}[random.IntN(3)])
		case step < 100 || len(m.holders) == 0:
			m.take(others)
		case step < 120:
			c := m.holders[random.IntN(len(m.holders))]
			slot := c.Slot
			if err := errors.Join(c.Take(ctx), c.Renew(ctx)); err != nil || c.Slot != slot {
				t.Fatalf("a repeated request for slot %d: slot %d, %v", slot, c.Slot, err)
			}
		default:
			i := random.IntN(len(m.holders))
			m.end(m.holders[i], random.IntN(10))
			m.holders = append(m.holders[:i], m.holders[i+1:]...)
		}
		if m.admin.ZRank(ctx, holdersKey, "-").Err() == nil {
			indexed++
		}
	}
	if indexed < 500 {
		t.Errorf("the semaphore had an index after only %d steps", indexed)
	}
	entries, err := m.s.keyspace.Inspect(ctx, m.admin, "n")
	if err != nil || len(entries) != len(m.holders) {
		t.Errorf("Inspect shows %d of %d holders, %v", len(entries), len(m.holders), err)
	}
	for _, c := range m.holders {
		must(t, c.Free(ctx))
	}
	if left := residue(t, m.admin, "*"); len(left) > 0 {
		t.Errorf("left at the server: %q", left)
	}
}
