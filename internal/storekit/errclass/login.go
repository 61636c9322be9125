package errclass

import (
	"fmt"
	"slices"
	"strings"

	"github.com/interlock-go/lock/internal/storekit/dialer"
)

// Attempt is a failed attempt to log in. Only Err is required.
type Attempt struct {
	Err     error  // with its class
	Host    string // the name that was dialed
	Addr    string // its ip:port
	Standby bool   // the server accepted the login, but is not the primary
}

// Login returns the error of a login whose attempts have all failed, or nil without any. It is a
// refusal only if no attempt failed for a temporary reason, since that attempt may be the one that
// usually works. Two failures are normal in a healthy set-up, and so do not count: another server
// is a standby, or a host listens on only one IP version.
func Login(attempts ...Attempt) error {
	var refused, temporary []Attempt
	reached := make(map[string][]string) // addresses by host
	for _, a := range attempts {
		if a.Host != "" && !dialer.IsDialError(a.Err) {
			reached[a.Host] = append(reached[a.Host], a.Addr)
		}
		if isRefusal(a.Err) && !a.Standby {
			refused = append(refused, a)
		} else {
			temporary = append(temporary, a)
		}
	}
	refused = slices.DeleteFunc(refused, func(r Attempt) bool { // the same server accepted another attempt
		return slices.ContainsFunc(temporary, func(a Attempt) bool { return a.Standby && a.Addr != "" && a.Addr == r.Addr })
	})
	i := slices.IndexFunc(temporary, func(a Attempt) bool { return !a.Standby && !IsUnusedIPVersion(a.Addr, reached[a.Host]) })
	switch {
	case len(attempts) == 0:
		return nil
	case len(refused) == 0:
		return temporary[max(i, 0)].Err
	case i < 0:
		return refused[0].Err
	}
	return fmt.Errorf("%w; another attempt: %v", temporary[i].Err, classlessError{refused[0].Err})
}

// IsUnusedIPVersion reports whether there are reached addresses, and none has the IP version of addr.
// All belong to one host name, and may have a port.
func IsUnusedIPVersion(addr string, reached []string) bool {
	isIPv6 := func(addr string) bool { return strings.Count(addr, ":") > 1 }
	return len(reached) > 0 && !slices.ContainsFunc(reached, func(r string) bool { return isIPv6(r) == isIPv6(addr) })
}
