package zkclient

import (
	"errors"
	"fmt"
	"slices"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/storekit/dialer"
	"github.com/interlock-go/lock/internal/storekit/errclass"
)

// attempt is the result of connecting to one address.
type attempt struct {
	server Endpoint
	origin // zero unless the server has shown it
	err    error
}

// identities returns what each listed server has shown in attempts, or "".
func (c *Client) identities(attempts []attempt) (ids []string) {
	reached := make(map[string][]string) // addresses by name
	for _, a := range attempts {
		if !dialer.IsDialError(a.err) {
			reached[a.server.Name] = append(reached[a.server.Name], a.server.Addr)
		}
	}
	for range c.Unresolved() {
		ids = append(ids, "")
	}
	for _, e := range c.Endpoints() {
		if i := slices.IndexFunc(attempts, func(a attempt) bool { return a.server == e }); i < 0 {
			ids = append(ids, "")
		} else if !errclass.IsUnusedIPVersion(e.Addr, reached[e.Name]) {
			ids = append(ids, attempts[i].identity)
		}
	}
	return ids
}

// roundError returns the most telling error of failed attempts. It is permanent only if every
// server has refused for a permanent reason, at an address that DNS confirms.
func (c *Client) roundError(round []attempt, complete bool) error {
	var telling error
	var all []errclass.Attempt
	for _, a := range round {
		err := fmt.Errorf("%v: %w", a.server, a.err)
		if telling == nil || !dialer.IsDialError(err) {
			telling = err
		}
		all = append(all, errclass.Attempt{Err: Classify(err, c.config.Prefix), Host: a.server.Name, Addr: a.server.Addr})
	}
	if errors.Is(Classify(telling, c.config.Prefix), lock.ErrUnavailable) {
		return telling
	}
	if !complete || len(c.Unresolved()) > 0 {
		all = append(all, errclass.Attempt{Err: fmt.Errorf("%w: not all servers could be tried", lock.ErrUnavailable)})
	}
	return errclass.Doubt(c.dialer, errclass.Login(all...))
}
