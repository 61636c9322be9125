//go:build linux

package operations

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/test/internal/catalog"
)

// Operation is a kind of maintenance. Its value is its name in -run.
type Operation string

// The operations; see [groups] for what they mean.
const (
	Restart         Operation = "restart"
	Switchover      Operation = "switchover"
	Failover        Operation = "failover"
	SilentMember    Operation = "silent"
	CannotServe     Operation = "cannot-serve"
	NewMember       Operation = "new-member"
	Resharding      Operation = "resharding"
	StuckHolder     Operation = "stuck-holder"
	SickReplica     Operation = "sick-replica"
	Stall           Operation = "stall"
	DNSOutage       Operation = "dns-outage"
	NameMoves       Operation = "name-moves"
	NoConnections   Operation = "no-connections"
	NewPassword     Operation = "new-password"
	TokenExpires    Operation = "token-expires"
	StoreFull       Operation = "full"
	OpenTransaction Operation = "open-transaction"
	Migration       Operation = "migration"
)

type description struct {
	name    Operation
	meaning string
}

// groups are the tables of docs/internals/matrix.md.
var groups = []struct {
	title      string
	operations []description
}{
	{"Planned work on servers", []description{
		{Restart, "The servers restart one after the other."},
		{Switchover, "An administrator makes another server the primary."},
		{NewMember, "A member is added or replaced."},
		{Resharding, "The locks move to another shard."},
	}},
	{"Servers that fail", []description{
		{Failover, "Another server becomes the primary, and the old one keeps running."},
		{SilentMember, "Each member in turn stops answering. A server that has no substitute does so for 12 s."},
		{CannotServe, "A member answers, but cannot serve."},
		{StoreFull, "The store reaches its limit of memory or space."},
	}},
	{"One sick part, beside orders for other names", []description{
		{StuckHolder, "A holder keeps one article, which a third of the orders want."},
		{SickReplica, "A replica crashes and returns, or a follower or one server of Redlock stops answering. With *shard*, one master of a Cluster does so for 12 s."},
	}},
	{"The network", []description{
		{Stall, "Nothing passes between the clients and the servers for 12 s, and then it all arrives."},
		{DNSOutage, "The nameserver fails for more than 95 s, and then all connections are reset."},
		{NameMoves, "Each server's host name gets a new address, and the old address later stops answering."},
		{NoConnections, "New connections are refused for 95 s."},
	}},
	{"Logins and data", []description{
		{NewPassword, "The password is rotated."},
		{TokenExpires, "A login token expires."},
		{OpenTransaction, "An administrator leaves a transaction open."},
		{Migration, "A schema migration runs in the database."},
	}},
}

var operations = func() (all []description) {
	for _, group := range groups {
		all = append(all, group.operations...)
	}
	return all
}()

// Outcome is a way in which a cell differs from the usual result.
type Outcome string

// The outcomes that an Exception can declare. Their values are their words in the table.
const (
	// LocksLost means that a holder learns of the loss of a lock.
	LocksLost Outcome = "locks lost"
	// TwoHolders means that a lock has too many holders, for at most Exception.For if that is set.
	TwoHolders Outcome = "two holders"
	// TokensFall means that a token is not above an earlier one, for at most Exception.For if that is set.
	TokensFall Outcome = "tokens fall"
	// NoNewLocks means that [Cell.CheckNewLocks] gets no lock while the action runs.
	NoNewLocks Outcome = "no new locks meanwhile"
	// LateLocks means that new locks are granted up to Exception.For late after the action.
	LateLocks Outcome = "new locks delayed"
	// Refused means that Lockers from before get ErrRefused, which also ends leader.Run.
	Refused Outcome = "refused"
	// OldAddress means that a connection stays in use after its host name has moved.
	OldAddress Outcome = "old address used"
	// OthersSuffer means that too many of the unrelated orders of [Cell.BesideOrders] fail.
	OthersSuffer Outcome = "unrelated orders fail"
	// PeriodsRepeat means that package once runs a period that has succeeded.
	PeriodsRepeat Outcome = "a period repeats"
)

// Selector chooses set-ups.
type Selector func(catalog.Setup) bool

func everywhere(catalog.Setup) bool { return true }

// named selects by name, with the wildcards of [path.Match].
func named(patterns ...string) Selector {
	return func(s catalog.Setup) bool {
		return slices.ContainsFunc(patterns, func(pattern string) bool {
			matched, _ := path.Match(pattern, s.Name) // a malformed pattern selects nothing, which plan reports
			return matched
		})
	}
}

// onPage selects the set-ups of the stores that have these pages in docs/backends.
func onPage(pages ...string) Selector {
	return func(s catalog.Setup) bool { return slices.Contains(pages, s.Page) }
}

// but leaves out the set-ups that other selects.
func (s Selector) but(other Selector) Selector {
	return func(setup catalog.Setup) bool { return s(setup) && !other(setup) }
}

// Action is how an operation is done on some set-ups.
type Action struct {
	Operation Operation
	Variant   string // tells several actions of one operation apart, such as "by-dns"
	On        Selector
	Takes     time.Duration // roughly; long cells start first

	Routed    bool            // clients reach each server by a host name and a proxy: see [Cell.Proxy]
	Unwatched bool            // only the idle Locker is open while Do runs
	Timed     bool            // Do judges a rate, so the cell runs after the others, which use up the processors
	Options   catalog.Options // for the set-up's Deploy; Replicable is always set
	// Prepare runs before any Locker opens, and may change Cell.Store. It is optional.
	Prepare func(*Cell)
	// Do carries the operation out. A fault that it leaves must be one beside which the store serves.
	Do func(*Cell)
}

// Exception is an outcome that the nature of a store forces.
type Exception struct {
	On       Selector
	In       []Operation
	Variants []string  // nil stands for all, and "" for the action without a variant
	Under    Condition // if set, it applies only to cells that have this one and do not declare Outcome anyway
	Outcome  Outcome
	Because  string // whole sentences for docs/internals/matrix.md: the reason, and what a user can do

	Maybe bool          // a race decides, so the outcome need not occur
	For   time.Duration // the limit of TwoHolders, TokensFall or LateLocks
	Locks []string      // with LocksLost or TwoHolders: the only names that may have it; nil stands for all
}

// absence says why set-ups cannot have an operation.
type absence struct {
	on        Selector
	operation Operation
	because   string
}

// declarations are what the files of this package declare.
type declarations struct {
	actions      []Action
	exceptions   []Exception
	absences     []absence
	combinations []combination
}

var declared declarations

func define(actions ...Action) { declared.actions = append(declared.actions, actions...) }

func except(exceptions ...Exception) {
	declared.exceptions = append(declared.exceptions, exceptions...)
}

// lacks declares that set-ups cannot have these operations. The reason is a whole sentence.
func lacks(on Selector, because string, lacking ...Operation) {
	for _, operation := range lacking {
		declared.absences = append(declared.absences, absence{on, operation, because})
	}
}

// spec is all that is declared for one cell.
type spec struct {
	setup      catalog.Setup
	action     Action
	conditions []condition
	exceptions []Exception
	opener     func(context.Context, string, ...lock.SetupOption) (lock.Locker, error) // nil stands for the set-up's
}

func (s spec) name() string {
	name := s.setup.Name + "/" + string(s.action.Operation)
	if s.action.Variant != "" {
		name += "-" + s.action.Variant
	}
	parts := []string{name}
	for _, c := range s.conditions {
		parts = append(parts, string(c.name))
	}
	return strings.Join(parts, "@")
}

type position struct {
	setup     string
	operation Operation
}

// matrix is the result of applying declarations to set-ups.
type matrix struct {
	setups []catalog.Setup
	cells  []spec
	absent map[position]string // the reason
}

// plan returns the matrix, and an error for each forgotten, ambiguous or unused declaration.
func (d declarations) plan(setups []catalog.Setup) (matrix, error) {
	m := matrix{setups: setups, absent: make(map[position]string)}
	var errs []error
	for _, setup := range setups {
		for _, operation := range operations {
			errs = append(errs, d.place(&m, setup, operation.name))
		}
	}
	for _, a := range d.actions {
		if m.breadth(a.On) == 0 {
			errs = append(errs, fmt.Errorf("an action for %s %s selects no set-up", a.Operation, a.Variant))
		}
	}
	for _, c := range d.combinations {
		errs = append(errs, m.add(c))
	}
	unconditionalFirst := func(a, b Exception) int { return cmp.Compare(a.Under, b.Under) }
	for _, e := range slices.SortedStableFunc(slices.Values(d.exceptions), unconditionalFirst) {
		errs = append(errs, m.apply(e))
	}
	return m, errors.Join(errs...)
}

// breadth returns how many set-ups a Selector selects.
func (m *matrix) breadth(selects Selector) (n int) {
	for _, s := range m.setups {
		if selects(s) {
			n++
		}
	}
	return n
}

// place adds the cells of one operation on one set-up, or the reason why there are none.
func (d declarations) place(m *matrix, setup catalog.Setup, operation Operation) (err error) {
	reason, limit := "", len(m.setups)
	for _, a := range d.absences {
		if a.operation == operation && a.on(setup) && m.breadth(a.on) <= limit {
			reason, limit = a.because, m.breadth(a.on)
		}
	}
	actions := slices.DeleteFunc(slices.Clone(d.actions), func(a Action) bool {
		return a.Operation != operation || !a.On(setup) || m.breadth(a.On) > limit
	})
	slices.SortStableFunc(actions, func(a, b Action) int { return m.breadth(a.On) - m.breadth(b.On) })
	chosen := make(map[string]int) // the breadth, by variant
	for _, a := range actions {
		cell := spec{setup: setup, action: a}
		switch breadth, taken := chosen[a.Variant]; {
		case !taken:
			chosen[a.Variant] = m.breadth(a.On)
			m.cells = append(m.cells, cell)
		case breadth == m.breadth(a.On):
			err = fmt.Errorf("%s has two actions", cell.name())
		}
	}
	switch {
	case len(chosen) > 0:
		return err
	case reason == "":
		return fmt.Errorf("%s/%s has no action, and no reason why it lacks one", setup.Name, operation)
	}
	m.absent[position{setup.Name, operation}] = reason
	return nil
}

// apply adds an exception to its cells.
func (m *matrix) apply(e Exception) error {
	used := false
	for i, cell := range m.cells {
		if !e.appliesTo(cell) {
			continue
		}
		if _, twice := cell.exception(e.Outcome); twice {
			return fmt.Errorf("%s declares %q twice", cell.name(), e.Outcome)
		}
		m.cells[i].exceptions, used = append(cell.exceptions, e), true
	}
	switch {
	case e.Because == "":
		return fmt.Errorf("the exception %q in %v has no reason", e.Outcome, e.In)
	case !used:
		return fmt.Errorf("the exception %q in %v applies to no cell: %s", e.Outcome, e.In, e.Because)
	}
	return nil
}

func (e Exception) appliesTo(cell spec) bool {
	if _, anyway := cell.exception(e.Outcome); e.Under != "" && (anyway || !cell.under(e.Under)) {
		return false
	}
	return e.On(cell.setup) && slices.Contains(e.In, cell.action.Operation) && (e.Variants == nil || slices.Contains(e.Variants, cell.action.Variant))
}

func (s spec) exception(o Outcome) (Exception, bool) {
	for _, e := range s.exceptions {
		if e.Outcome == o {
			return e, true
		}
	}
	return Exception{}, false
}
