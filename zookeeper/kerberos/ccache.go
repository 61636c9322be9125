package kerberos

import (
	"errors"
	"time"

	"github.com/jcmturner/gokrb5/v8/iana/nametype"
	"github.com/jcmturner/gokrb5/v8/types"
	"golang.org/x/crypto/cryptobyte"
)

// The library's parser of ticket caches allocates whatever a damaged count asks for, which ends the
// process. This one reads versions 3 and 4 of MIT's format, and keeps only the ticket-granting ticket.

// cacheReader consumes a ticket cache. After its first failure it returns zero values.
type cacheReader struct {
	rest   cryptobyte.String
	failed bool
}

// maxNameParts is more than any principal has.
const maxNameParts = 64

// parseCache returns the cache's ticket-granting ticket. If there is none, only the client is set.
func parseCache(data []byte) (t ticket, err error) {
	r := &cacheReader{rest: data}
	version := r.uint16()
	if version == 0x0504 {
		r.bytes(int(r.uint16())) // the header
	}
	r.check(version == 0x0503 || version == 0x0504)
	t.client, t.realm = r.principal()
	wanted := types.NewPrincipalName(nametype.KRB_NT_SRV_INST, "krbtgt/"+t.realm)
	for !r.failed && !r.rest.Empty() {
		r.principal() // the client
		server, _ := r.principal()
		cipher := r.uint16()
		if version == 0x0503 { // which has it twice
			r.uint16()
		}
		key := r.field()
		r.bytes(8) // the times of the login and the start
		end := r.uint32()
		r.bytes(9)   // the end of renewals, and flags
		r.skipList() // addresses
		r.skipList() // authorization data
		encoded := r.field()
		r.field() // a second ticket
		if t.end.IsZero() && server.Equal(wanted) {
			r.check(t.Unmarshal(encoded) == nil)
			t.key, t.end = types.EncryptionKey{KeyType: int32(cipher), KeyValue: key}, time.Unix(int64(end), 0)
		}
	}
	if r.failed {
		return ticket{}, errors.New("malformed ticket cache")
	}
	return t, nil
}

func (r *cacheReader) check(ok bool) {
	if !ok {
		r.rest, r.failed = nil, true
	}
}

func (r *cacheReader) uint16() (n uint16) {
	r.check(r.rest.ReadUint16(&n))
	return n
}

func (r *cacheReader) uint32() (n uint32) {
	r.check(r.rest.ReadUint32(&n))
	return n
}

func (r *cacheReader) bytes(n int) (data []byte) {
	r.check(r.rest.ReadBytes(&data, n))
	return data
}

func (r *cacheReader) field() []byte { return r.bytes(int(r.uint32())) }

func (r *cacheReader) principal() (name types.PrincipalName, realm string) {
	name.NameType = int32(r.uint32())
	parts := r.uint32()
	r.check(parts <= maxNameParts)
	realm = string(r.field())
	for ; parts > 0 && !r.failed; parts-- {
		name.NameString = append(name.NameString, string(r.field()))
	}
	return name, realm
}

func (r *cacheReader) skipList() {
	for n := r.uint32(); n > 0 && !r.failed; n-- {
		r.uint16()
		r.field()
	}
}
