package optional

import "github.com/interlock-go/lock"

// tickets has the functions of package lock for tickets. See unexported.
var tickets = lock.NoRenew().(interface {
	TicketName(text string) (name string, ok bool)
})

// TicketName returns the name of the lock of the ticket s, and false if [lock.Resume] cannot read s.
// A ticket has a checksum, so a name that only begins like one is none.
func TicketName(s string) (name string, ok bool) { return tickets.TicketName(s) }
