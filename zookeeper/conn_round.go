package zookeeper

import (
	"errors"
	"fmt"
	"slices"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/storekit/errclass"
)

// attempt is the result of connecting to one address.
type attempt struct {
	server endpoint
	origin // zero unless the server has shown it
	err    error
}

// identities returns what each listed server has shown in attempts, or "".
func (st *store) identities(attempts []attempt) (ids []string) {
	reached := make(map[string][]string) // addresses by name
	for _, a := range attempts {
		if !isUnreachable(a.err) {
			reached[a.server.name] = append(reached[a.server.name], a.server.addr)
		}
	}
	for _, name := range st.servers {
		if st.isUnresolved(name) {
			ids = append(ids, "")
		}
	}
	for _, e := range st.endpoints() {
		if i := slices.IndexFunc(attempts, func(a attempt) bool { return a.server == e }); i < 0 {
			ids = append(ids, "")
		} else if !errclass.IsUnusedIPVersion(e.addr, reached[e.name]) {
			ids = append(ids, attempts[i].identity)
		}
	}
	return ids
}

// roundError returns the most telling error of failed attempts. It is permanent only if every
// server has refused for a permanent reason, at an address that DNS confirms.
func (st *store) roundError(round []attempt, complete bool) error {
	var telling error
	var all []errclass.Attempt
	for _, a := range round {
		err := fmt.Errorf("%v: %w", a.server, a.err)
		if telling == nil || !isUnreachable(err) {
			telling = err
		}
		all = append(all, errclass.Attempt{Err: classifyError(err, st.o.Prefix), Host: a.server.name, Addr: a.server.addr})
	}
	if errors.Is(classifyError(telling, st.o.Prefix), lock.ErrUnavailable) {
		return telling
	}
	if !complete || slices.ContainsFunc(st.servers, st.isUnresolved) {
		all = append(all, errclass.Attempt{Err: fmt.Errorf("%w: not all servers could be tried", lock.ErrUnavailable)})
	}
	return errclass.Doubt(st.dialer, errclass.Login(all...))
}

func (st *store) isUnresolved(name string) bool { return len(st.dialer.Addrs(name)) == 0 }
