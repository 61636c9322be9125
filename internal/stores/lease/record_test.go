package lease

import (
	"crypto/rand"
	"math"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/interlock-go/lock/driver"
)

func TestDocumentedRecord(t *testing.T) {
	page, err := os.ReadFile("../../../docs/internals/format.md")
	if err != nil {
		t.Fatal(err)
	}
	text := regexp.MustCompile(`(?s)\{"v":1,.*?\]\}\n`).FindString(strings.ReplaceAll(string(page), "\r", ""))
	r, err := Decode(text)
	if want := strings.Join(strings.Fields(text), ""); err != nil || len(r.Holders) == 0 || r.encode() != want {
		t.Errorf("%s is read and written as %s: %v", want, r.encode(), err)
	}
}

func TestMaxUnusedSize(t *testing.T) {
	unused := Record{Format: format, Seq: math.MaxInt64, Token: math.MaxInt64, Nonce: rand.Text()}
	held := Record{Format: format, Seq: 1, Nonce: rand.Text(), Holders: []Entry{{ID: strings.Repeat("0", 26), Until: 1, TTL: 1}}}
	if len(unused.encode()) > MaxUnusedSize || len(held.encode()) <= MaxUnusedSize {
		t.Errorf("%d bytes do not tell %s from %s", MaxUnusedSize, unused.encode(), held.encode())
	}
}

func TestEntrySize(t *testing.T) {
	const year5000, month = 95_617_584_000_000, 2_592_000_000
	id := strings.Repeat("0", 26)
	for _, e := range []Entry{
		{ID: id, Owner: "o", Until: year5000, TTL: month, Token: math.MaxInt64, Revoked: true, Released: true},
		{ID: id, Owner: "o", Until: year5000, TTL: month, Others: driver.Any, Slot: MaxSlots, Revoked: true, Released: true},
	} {
		one, two := Record{Holders: []Entry{e}}, Record{Holders: []Entry{e, e}}
		if size := len(two.encode()) - len(one.encode()); size > entrySize {
			t.Errorf("%+v takes %d bytes", e, size)
		}
	}
}
