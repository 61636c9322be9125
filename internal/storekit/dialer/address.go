package dialer

import (
	"maps"
	"slices"
	"time"

	"github.com/interlock-go/lock/internal/base/backoff"
)

const (
	// LeaveAfter is how long an address must be absent from all answers for its name to have left it.
	// Some nameservers put only a part of the addresses into each answer.
	LeaveAfter = 2 * time.Second
	// recheckPause is the mean pause between the lookups of that time.
	recheckPause = 100 * time.Millisecond
	// errorLifetime is how long a client may go on reporting the error of a closed connection.
	errorLifetime = 10 * time.Second
)

// address is what lookups have said about one address of a host. Dialer.mu guards it.
type address struct {
	conns int       // that are open
	seen  time.Time // when it was last in an answer
	left  bool      // it has been absent for LeaveAfter

	remembered bool      // since it was seen, a lookup has failed or a dial did not wait for one
	closed     time.Time // when a connection last ended while it was remembered

	// With a nameserver that is always slow every dial uses a remembered address, and a wrong
	// password would never be reported. So an answer that confirms the address of a refusal also
	// counts for the dials of the next LookupInterval.
	refused  bool
	verified time.Time
}

// confirm records the addresses of an answer, before h takes it.
func (h *host) confirm(addrs []string, slow bool) {
	for _, addr := range addrs {
		a := h.address(addr)
		if slow && h.err == nil && (a.refused || len(h.addrs) == 0) {
			a.verified, a.closed = time.Now(), time.Time{}
		}
		a.seen, a.left, a.remembered, a.refused = time.Now(), false, false, false
	}
	maps.DeleteFunc(h.known, func(addr string, a *address) bool {
		return a.conns == 0 && !slices.Contains(h.addrs, addr) && min(time.Since(a.seen), time.Since(a.closed)) > CallbackTimeout
	})
}

func (h *host) address(addr string) *address {
	if h.known[addr] == nil {
		h.known[addr] = new(address)
	}
	return h.known[addr]
}

// remember records that the addresses of h are in use without an answer.
func (h *host) remember() {
	for _, addr := range h.addrs {
		if a := h.known[addr]; h.err != nil || time.Since(a.verified) > LookupInterval {
			a.remembered = true
		}
	}
}

// Unconfirmed is for a refusal that has just arrived. It returns a name whose remembered address
// may have sent it, or "". Most clients do not tell which connection an error came from, so every
// connection counts that is open or has just ended. d may be nil.
func (d *Dialer) Unconfirmed() (name string) {
	if d == nil {
		return ""
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, h := range d.hosts {
		for _, a := range h.known {
			if a.remembered && a.conns > 0 || time.Since(a.closed) < errorLifetime {
				name, a.refused = h.name, true
			}
		}
	}
	return name
}

// absent returns the addresses in use that the last answer lacks, and that have not left yet.
func (h *host) absent() (absent []*address) {
	for addr, a := range h.known {
		if a.conns > 0 && !a.left && !slices.Contains(h.addrs, addr) {
			absent = append(absent, a)
		}
	}
	return absent
}

// recheck repeats the lookup of h until each absent address is back or has left.
func (d *Dialer) recheck(h *host) {
	d.mu.Lock()
	absent, began := h.absent(), time.Now()
	d.mu.Unlock()
	for len(absent) > 0 {
		select { // without jitter, two Lockers could each get every second answer
		case <-time.After(min(recheckPause/2+backoff.Jitter(recheckPause), LeaveAfter-time.Since(began))):
		case <-d.life.Done():
			return
		}
		d.refresh(h)
		d.mu.Lock()
		absent = slices.DeleteFunc(absent, func(a *address) bool { return a.seen.After(began) })
		if time.Since(began) >= LeaveAfter {
			for _, a := range absent {
				a.left = true
			}
			absent = nil
		}
		d.mu.Unlock()
	}
}
