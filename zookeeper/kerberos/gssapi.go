package kerberos

import (
	"fmt"

	"github.com/jcmturner/gokrb5/v8/asn1tools"
	"github.com/jcmturner/gokrb5/v8/gssapi"
	"github.com/jcmturner/gokrb5/v8/iana/chksumtype"
	"github.com/jcmturner/gokrb5/v8/iana/etypeID"
	"github.com/jcmturner/gokrb5/v8/iana/keyusage"
	"github.com/jcmturner/gokrb5/v8/messages"
	"github.com/jcmturner/gokrb5/v8/types"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/zookeeper"
)

const (
	// requestHeader precedes an AP-REQ: the mechanism's OID, and the kind of token (RFC 4121, 4.1).
	requestHeader = "\x06\x09\x2a\x86\x48\x86\xf7\x12\x01\x02\x02\x01\x00"
	// noSecurityLayer is the client's choice, with a buffer size of 0 (RFC 4752, 3.1). ZooKeeper has no other.
	noSecurityLayer = "\x01\x00\x00\x00"
)

// gssapiLogin is the state of one exchange of RFC 4752.
type gssapiLogin struct {
	ticket  ticket
	auth    types.Authenticator
	refused func() error // explains a refusal of the ticket
	begun   bool
}

func newGSSAPI(t ticket, refused func() error) (zookeeper.SASLStep, error) {
	auth, err := types.NewAuthenticator(t.realm, t.client)
	if err != nil {
		return nil, err
	}
	// The server proves itself by signing with this new key. It is AES even in a realm with RC4
	// tickets, whose signatures the library cannot read.
	if err := auth.GenerateSeqNumberAndSubKey(etypeID.AES256_CTS_HMAC_SHA1_96, 32); err != nil {
		return nil, err
	}
	flags := [24]byte{0: 16, 20: gssapi.ContextFlagInteg} // after 16 bytes without channel bindings
	auth.Cksum = types.Checksum{CksumType: chksumtype.GSSAPI, Checksum: flags[:]}
	return (&gssapiLogin{ticket: t, auth: auth, refused: refused}).step, nil
}

func (g *gssapiLogin) step(challenge []byte) (response []byte, done bool, err error) {
	switch {
	case !g.begun:
		g.begun = true
		response, err = g.presentTicket()
		return response, false, err
	case len(challenge) == 0:
		return nil, true, g.refused()
	}
	response, err = g.answerOffer(challenge)
	return response, true, err
}

func (g *gssapiLogin) presentTicket() ([]byte, error) {
	request, err := messages.NewAPReq(g.ticket.Ticket, g.ticket.key, g.auth)
	if err != nil {
		return nil, err
	}
	body, err := request.Marshal()
	return asn1tools.AddASNAppTag(append([]byte(requestHeader), body...), 0), err
}

// answerOffer verifies the server's offer of security layers, and chooses none.
func (g *gssapiLogin) answerOffer(challenge []byte) ([]byte, error) {
	var offer gssapi.WrapToken
	if offer.Unmarshal(challenge, true) != nil {
		return nil, fmt.Errorf("%w: the server does not use Kerberos: try sasl=digest-md5", lock.ErrRefused)
	}
	if signed, _ := offer.Verify(g.auth.SubKey, keyusage.GSSAPI_ACCEPTOR_SEAL); !signed {
		return nil, fmt.Errorf("%w: the server's Kerberos signature is wrong", lock.ErrRefused)
	}
	choice := gssapi.WrapToken{EC: offer.EC, SndSeqNum: uint64(g.auth.SeqNumber), Payload: []byte(noSecurityLayer)}
	if err := choice.SetCheckSum(g.auth.SubKey, keyusage.GSSAPI_INITIATOR_SEAL); err != nil {
		return nil, err
	}
	return choice.Marshal()
}
