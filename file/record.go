package file

import (
	"bytes"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"math"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/interlock-go/lock/driver"
)

// A counter has two slots of slotSize bytes, and the file of a held lock has one. Each
// slot is a line of text, padded with spaces:
//
//	interlock 1 token=1767225600000000 name="sku:42" owner="web-1:4711" crc32c=8f959023
//
// Strings are quoted as in Go source, so they may contain any byte. The checksum covers
// everything before " crc32c=". The slot with the greater token is valid; the next record
// goes into the other slot. So a crash in the middle of a write damages only a token that
// nobody has received.
const (
	slotSize   = 4096 // more than the longest record: 4 × (512 + 256) bytes after quoting, and 120 more
	recordHead = "interlock "
	version    = "1"
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// record is the content of a slot.
type record struct {
	token int64
	name  string
	owner string
}

// encode returns the record as a whole slot.
func (r record) encode() ([]byte, error) {
	s := recordHead + version +
		" token=" + strconv.FormatInt(r.token, 10) +
		" name=" + strconv.Quote(r.name) +
		" owner=" + strconv.Quote(r.owner)
	s += fmt.Sprintf(" crc32c=%08x", crc32.Checksum([]byte(s), castagnoli))
	if len(s) >= slotSize {
		return nil, fmt.Errorf("%w: record of %d bytes exceeds the maximum of %d", driver.ErrInvalid, len(s), slotSize)
	}
	return append(append([]byte(s), bytes.Repeat([]byte{' '}, slotSize-1-len(s))...), '\n'), nil
}

// decode reads a slot's text.
func decode(slot []byte) (r record, ok bool) {
	text := strings.TrimRight(string(slot), " \n")
	body, sum, ok := strings.CutLast(text, " crc32c=")
	if !ok || sum != fmt.Sprintf("%08x", crc32.Checksum([]byte(body), castagnoli)) {
		return record{}, false
	}
	rest, ok := strings.CutPrefix(body, recordHead+version+" token=")
	if !ok {
		return record{}, false
	}
	number, rest, _ := strings.Cut(rest, " ")
	var err error
	if r.token, err = strconv.ParseInt(number, 10, 64); err != nil || r.token < 0 {
		return record{}, false
	}
	if r.name, rest, ok = cutQuoted(rest, "name="); !ok {
		return record{}, false
	}
	if r.owner, rest, ok = cutQuoted(rest, " owner="); !ok || rest != "" {
		return record{}, false
	}
	return r, true
}

func cutQuoted(s, label string) (value, rest string, ok bool) {
	s, ok = strings.CutPrefix(s, label)
	if !ok {
		return "", "", false
	}
	quoted, err := strconv.QuotedPrefix(s)
	if err != nil {
		return "", "", false
	}
	value, err = strconv.Unquote(quoted)
	return value, s[len(quoted):], err == nil
}

// content is the content of a counter.
type content struct {
	last  record
	free  int  // the slot for the next record
	whole bool // false if a slot is only partly written
}

// unused is the token in a new counter, which nobody receives.
const unused = 1

// firstContent returns the content of a new counter. It has the size of both slots, so
// that a disk that fills up later does not stop the tokens.
func firstContent() []byte {
	slot, _ := record{token: unused}.encode()
	return append(slot, make([]byte, slotSize)...)
}

// readContent reads both slots. An error means that the last token is not known.
func readContent(f io.ReaderAt) (content, error) {
	buf := make([]byte, 2*slotSize)
	n, err := f.ReadAt(buf, 0)
	if err != nil && !errors.Is(err, io.EOF) {
		return content{}, err
	}
	buf = buf[:n]
	c, found := content{whole: true}, false
	for i := 0; i*slotSize < len(buf); i++ {
		slot := buf[i*slotSize : min((i+1)*slotSize, len(buf))]
		r, ok := decode(slot)
		switch {
		case ok && (!found || r.token > c.last.token):
			c.last, c.free, found = r, 1-i, true
		case !ok && otherVersion(slot):
			return content{}, fmt.Errorf("%w: file uses another version of the format (supported: %s)", driver.ErrUnsupported, version)
		case !ok && len(bytes.Trim(slot, "\x00")) > 0:
			c.whole = false
		}
	}
	if !found {
		return content{}, errCorrupt
	}
	return c, nil
}

var errCorrupt = errors.New("the file has no readable record, so the last token is unknown; " +
	"remove the directory's interlock-*.tokens files while no lock is held, and tokens continue from the clock")

// otherVersion reports whether a slot begins like a record of another version, as opposed
// to a damaged one.
func otherVersion(slot []byte) bool {
	rest, ok := bytes.CutPrefix(slot, []byte(recordHead))
	if !ok {
		return false
	}
	number, _, ok := bytes.Cut(rest, []byte(" "))
	_, err := strconv.ParseUint(string(number), 10, 16)
	return ok && err == nil && string(number) != version
}

// writeNext returns the next token, which is greater than last, once it is on disk. The
// caller has the flock on the counter.
func writeNext(f *os.File, last int64, name, owner string, now time.Time) (int64, error) {
	c, err := readContent(f)
	if err != nil {
		return 0, err
	}
	last = max(last, c.last.token)
	if last == math.MaxInt64 {
		return 0, errOverflow
	}
	r := record{token: max(last+1, now.UnixMicro()), name: name, owner: owner}
	slot, err := r.encode()
	if err != nil {
		return 0, err
	}
	if _, err := f.WriteAt(slot, int64(c.free*slotSize)); err != nil {
		return 0, err
	}
	if err := f.Sync(); err != nil {
		return 0, err
	}
	if c.last.token == unused {
		if err := syncParent(f.Name()); err != nil {
			return 0, err
		}
	}
	return r.token, nil
}
