package lock

import (
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"slices"
	"strings"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/ulid"
)

// ticket names a detached lock. docs/internals/format.md describes its text.
type ticket struct {
	namespace uint32 // checksum of driver.Detacher.Namespace
	address   uint32 // see addressOf
	token     Token
	id        string
	backend   string
	name      string
}

const (
	ticketPrefix  = "ilk"
	ticketVersion = "1"
	maxTicketLen  = 2048
	idLen         = 26
)

// ticketHeader is the part of a ticket that has a fixed size.
type ticketHeader struct {
	Namespace, Address uint32
	Token              int64
	ID                 [idLen]byte
}

var (
	ticketEncoding   = base64.RawURLEncoding.Strict()
	errDamagedTicket = fmt.Errorf("%w: the ticket is damaged or incomplete", ErrInvalid)
)

func (t *ticket) encode() string {
	data, _ := binary.Append(nil, binary.BigEndian, ticketHeader{t.namespace, t.address, int64(t.token), [idLen]byte([]byte(t.id))}) // fails only for other types
	data = append(data, t.backend+"\x00"+t.name...)
	data = binary.BigEndian.AppendUint32(data, crc32.ChecksumIEEE(data))
	return ticketPrefix + ticketVersion + "_" + ticketEncoding.EncodeToString(data)
}

// trimTicket removes what a file, an editor or a pipeline's variable puts around a ticket.
func trimTicket(text string) string { return strings.Trim(text, " \t\r\n\"'\ufeff") }

// parseTicket never quotes text in its errors: it may be a secret that was passed by mistake.
func parseTicket(text string) (*ticket, error) {
	head, body, _ := strings.Cut(text, "_")
	version, ok := strings.CutPrefix(head, ticketPrefix)
	switch {
	case text == "":
		return nil, fmt.Errorf("%w: the ticket is empty", ErrInvalid)
	case !ok || version == "" || strings.Trim(version, "0123456789") != "" || len(text) > maxTicketLen:
		return nil, fmt.Errorf("%w: not a ticket, which is one word that begins with %s%s_", ErrInvalid, ticketPrefix, ticketVersion)
	case version != ticketVersion:
		return nil, fmt.Errorf("%w: the ticket has format %.8s, and this version reads format %s", ErrInvalid, version, ticketVersion)
	}
	data, err := ticketEncoding.DecodeString(body)
	if err != nil || len(data) < crc32.Size {
		return nil, errDamagedTicket
	}
	data, sum := data[:len(data)-crc32.Size], data[len(data)-crc32.Size:]
	var h ticketHeader
	n, err := binary.Decode(data, binary.BigEndian, &h)
	if err != nil || crc32.ChecksumIEEE(data) != binary.BigEndian.Uint32(sum) {
		return nil, errDamagedTicket
	}
	t := &ticket{namespace: h.Namespace, address: h.Address, token: Token(h.Token), id: string(h.ID[:])}
	t.backend, t.name, _ = strings.Cut(string(data[n:]), "\x00")
	if !isDetachable(t.id) || t.token < 0 || checkName(t.name) != nil {
		return nil, errDamagedTicket
	}
	return t, nil
}

// TicketName returns the name of a ticket's lock. The command reaches it through internal/engine/optional.
func (option) TicketName(text string) (name string, ok bool) {
	t, err := parseTicket(trimTicket(text))
	if err != nil {
		return "", false
	}
	return t.name, true
}

// checkStore refuses a ticket that another kind of store made, or one with other settings.
func (t *ticket) checkStore(g Guarantees, d driver.Detacher) error {
	switch {
	case d == nil && isPair(g):
		return errTicketInMove
	case t.backend != g.Backend:
		return fmt.Errorf("%w: the ticket is for another store (%s)", ErrInvalid, printable(t.backend))
	case d == nil:
		return errNoDetach(g)
	case t.namespace != namespaceOf(d):
		return fmt.Errorf("%w: the ticket is for another prefix, database, table or namespace", ErrInvalid)
	}
	return nil
}

func namespaceOf(d driver.Detacher) uint32 { return crc32.ChecksumIEEE([]byte(d.Namespace())) }

// addressOf returns a checksum of the servers that u names. One store can have several
// addresses, so it only explains why a ticket's lock was not found. 0 stands for unknown.
func addressOf(u *driver.URL) uint32 {
	return crc32.ChecksumIEEE([]byte(strings.Join(slices.Sorted(slices.Values(u.Hosts)), ",") + "/" + u.Path))
}

// detachableMark ends the ID of a claim that was made with Detachable, in place of 30 of its
// 80 random bits. So every store and release keeps the mark without knowing of it.
const detachableMark = "T1CKET"

func newClaimID(detachable bool) string {
	if detachable {
		return ulid.New()[:idLen-len(detachableMark)] + detachableMark
	}
	return ulid.New()
}

// isDetachable reports whether id, of a claim or an Entry, has the mark.
func isDetachable(id string) bool {
	return len(id) >= idLen && strings.HasSuffix(id[:idLen], detachableMark) && !ulid.Time(id[:idLen]).IsZero()
}
