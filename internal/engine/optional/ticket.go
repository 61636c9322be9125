package optional

import "github.com/interlock-go/lock"

// tickets has the functions of package lock for tickets. See unexported.
var tickets = lock.NoRenew().(interface {
	IsTicket(text string) bool
})

// IsTicket reports whether [lock.Resume] can read s. A ticket has a checksum, so a name that only
// begins like one is none.
func IsTicket(s string) bool { return tickets.IsTicket(s) }
