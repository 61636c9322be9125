package lease

import (
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/escape"
	"github.com/interlock-go/lock/internal/storekit"
)

// format is the version of the JSON in a record: see docs/internals/format.md.
const format = 1

// Limits of one lock, unless Config has others. A claim that does not fit waits outside the record.
const (
	MaxRecordSize = 240 << 10 // Kubernetes allows 256 KiB of annotations
	MaxWaiters    = 128
	MaxSlots      = 1000

	// MaxUnusedSize is more than a record with only a nonce and a token has, and less than any with a nonce and a holder.
	MaxUnusedSize = 110

	entrySize = 170 // at most, as JSON, without the owner

	maxEntrySize = entrySize + 3*256 // with the longest owner
)

// Record is the state of one lock, or under a [SuccessKey] that of one job.
type Record struct {
	Format int   `json:"v"`
	Seq    int64 `json:"seq"`             // counts compare-and-swaps, so that none leaves the record as it was
	Token  int64 `json:"token,omitempty"` // the latest

	Epoch     int64   `json:"epoch,omitempty"`     // random: see [Patch]
	PatchFrom int64   `json:"patchFrom,omitempty"` // no patches until a write after this time removes it
	Freed     []Freed `json:"freed,omitzero"`      // by patches, in order. It only guides the choice of a slot

	Holders []Entry `json:"holders,omitzero"`
	Waiters []Entry `json:"waiters,omitzero"`
	Success int64   `json:"success,omitempty"` // of a job: see driver.Recorder

	Nonce string `json:"nonce,omitempty"` // see Config.VersionsRecur
	Key   string `json:"key,omitempty"`   // the whole key, if the storage has it with a hash
}

// Entry is a holder or a waiter.
type Entry struct {
	ID     string `json:"id"`
	Owner  string `json:"owner,omitempty"`  // percent-encoded
	Others int    `json:"others,omitempty"` // see driver.Claim
	Until  int64  `json:"until"`            // Unix milliseconds, on the storage's clock

	// TTL is a holder's time to live in milliseconds. For a waiter it is how long it may
	// take to claim the lock once its turn has come.
	TTL int64 `json:"ttl"`

	Granted  int64 `json:"granted,omitempty"` // when a holder got the lock, like Until; 0 if not known
	Token    int64 `json:"token,omitempty"`
	Slot     int   `json:"slot,omitempty"`
	Revoked  bool  `json:"revoked,omitempty"`  // by Break
	Released bool  `json:"released,omitempty"` // only MinHold keeps it
	Offered  bool  `json:"offered,omitempty"`  // the waiter's turn has come
}

// Freed is a slot that has become free.
type Freed struct {
	Slot int `json:"free"`
}

// Decode parses the Data of a record.
func Decode(data string) (Record, error) {
	r := Record{Format: format}
	if data == "" {
		return r, nil
	}
	r.Format = 0
	if err := json.Unmarshal([]byte(data), &r); err != nil {
		return r, fmt.Errorf("the lock's record is malformed; delete it once no process holds the lock: %w", err)
	}
	if r.Format != format {
		return r, fmt.Errorf("%w: the lock's record has format %d, and this version reads format %d", driver.ErrUnsupported, r.Format, format)
	}
	return r, nil
}

// encode leaves empty lists out, unless patches may append to them.
func (r *Record) encode() string {
	c := *r
	for _, list := range []*[]Entry{&c.Holders, &c.Waiters} {
		if len(*list) == 0 {
			if *list = nil; c.Epoch != 0 {
				*list = []Entry{}
			}
		}
	}
	data, _ := json.Marshal(&c) //nolint:errchkjson // only strings, numbers and booleans
	return string(data)
}

func (e *Entry) encode() string {
	data, _ := json.Marshal(e) //nolint:errchkjson // only strings, numbers and booleans
	return string(data)
}

func freedText(slot int) string { return `{"free":` + strconv.Itoa(slot) + `}` }

// size returns an upper bound of the length of the record's text.
func (r *Record) size() int {
	size := entrySize + len(r.Nonce) + len(r.Key) + len(r.Freed)*len(freedText(MaxSlots)+",")
	for _, entries := range [][]Entry{r.Holders, r.Waiters} {
		for i := range entries {
			size += entrySize + len(entries[i].Owner)
		}
	}
	return size
}

// commonOthers returns the Others of the entries, if there are any and they all agree.
func (r *Record) commonOthers() (others int, ok bool) {
	for _, entries := range [][]Entry{r.Holders, r.Waiters} {
		if len(entries) > 0 {
			return entries[0].Others, r.hasOnly(entries[0].Others)
		}
	}
	return 0, false
}

func (r *Record) hasOnly(others int) bool {
	differs := func(e Entry) bool { return e.Others != others }
	return !slices.ContainsFunc(r.Holders, differs) && !slices.ContainsFunc(r.Waiters, differs)
}

// find returns the holder or waiter with this ID, or nil.
func (r *Record) find(id string) *Entry {
	for _, entries := range [][]Entry{r.Holders, r.Waiters} {
		if i := indexOf(entries, id); i >= 0 {
			return &entries[i]
		}
	}
	return nil
}

// admitted returns how many waiters, from the front, can have the lock beside its holders,
// and whether a further claim with the given Others can too.
func (r *Record) admitted(others int) (waiters int, further bool) {
	limit := driver.Any
	for i := range r.Holders {
		limit = min(limit, r.Holders[i].Others)
	}
	for i := range r.Waiters {
		if limit = min(limit, r.Waiters[i].Others); len(r.Holders)+i > limit {
			return i, false
		}
	}
	return len(r.Waiters), len(r.Holders)+len(r.Waiters) <= min(limit, others)
}

func indexOf(entries []Entry, id string) int {
	return slices.IndexFunc(entries, func(e Entry) bool { return e.ID == id })
}

func (e *Entry) owner() string {
	owner, _ := escape.DecodePercent(e.Owner)
	return owner
}

// left returns the time until the entry ends. A coarse clock would make it exceed the TTL.
func (e *Entry) left(now int64) time.Duration {
	return time.Duration(min(e.Until-now, e.TTL)) * time.Millisecond
}

// heldFor returns how long a holder has had the lock, or 0 if that is not known.
func (e *Entry) heldFor(now int64) time.Duration {
	if e.Granted == 0 {
		return 0
	}
	return storekit.HeldFor(time.Duration(now-e.Granted) * time.Millisecond)
}

func ceilMillis(d time.Duration) int64 { return (d + time.Millisecond - 1).Milliseconds() }
