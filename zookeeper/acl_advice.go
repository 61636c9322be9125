package zookeeper

import (
	"strings"

	"github.com/interlock-go/lock/zookeeper/internal/zkclient"
)

// A denial can mean a wrong digest password, or a missing SASL login. After a SASL login, which the
// servers have verified, only the ACL can be the cause.

const saslDenialAdvice = "the SASL login has succeeded, but its user needs cdrwa on the prefix: grant that with setAcl -R, or use another prefix"

func (o *Options) denialAdvice() string {
	if o.SASL != nil {
		return saslDenialAdvice
	}
	return zkclient.DenialAdvice
}

// otherCauses continues the reason of doctor's finding about a denial.
func (o *Options) otherCauses() string {
	if o.SASL != nil {
		return ""
	}
	return "; a wrong password looks the same, and so does a sasl ACL without sasl=digest-md5 or sasl=gssapi in the URL"
}

// explainDenial corrects the advice of [zkclient.Classify] for this login.
func (o *Options) explainDenial(err error) error {
	if o.SASL == nil || !isDenied(err) {
		return err
	}
	return saslDenialError{err}
}

type saslDenialError struct{ error }

func (e saslDenialError) Error() string {
	return strings.Replace(e.error.Error(), zkclient.DenialAdvice, saslDenialAdvice, 1)
}

func (e saslDenialError) Unwrap() error { return e.error }
