package kerberos

import (
	"cmp"
	"context"
	"crypto/fips140"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/contract"
	"github.com/interlock-go/lock/zookeeper"
)

// The shortest times between two fetches. Directories lock an account after a few wrong keys.
const (
	retryDelay   = 2 * time.Second
	refusalDelay = time.Minute
)

// ticketCache has a ticket for each server. It has no timer: a fetch begins in a call of start, and a
// Locker makes those calls regularly.
type ticketCache struct {
	o Options

	mu       sync.Mutex
	services map[string]*service // by principal

	loginMu  sync.Mutex // held during a login at the KDC
	login    identity
	loginErr error
	loginDue time.Time
}

// service is the state of the tickets for one principal.
type service struct {
	ticket   ticket
	err      error         // of the last fetch
	due      time.Time     // of the next fetch
	fetching chan struct{} // closed when that has ended; nil if none runs
}

// start is [zookeeper.SASL.Start]. It waits for the KDC only if it has no valid ticket.
func (c *ticketCache) start(ctx context.Context, host string) (zookeeper.SASLStep, error) {
	if fips140.Enforced() {
		return nil, fmt.Errorf("%w: FIPS 140-only mode forbids the Kerberos client's ciphers: use a client certificate", lock.ErrRefused)
	}
	principal := strings.ReplaceAll(c.o.ServerPrincipal, "_HOST", strings.ToLower(strings.TrimSuffix(host, ".")))
	log := contract.ChooseLogger(ctx, nil)
	s := c.refresh(principal, log)
	if !s.ticket.valid() && s.fetching != nil {
		select {
		case <-s.fetching:
			s = c.refresh(principal, log)
		case <-ctx.Done():
			s.err = fmt.Errorf("no answer from the KDC: %w", ctx.Err())
		}
	}
	if !s.ticket.valid() {
		return nil, fmt.Errorf("get a Kerberos ticket for %s: %w", principal, cmp.Or(s.err, errors.New("it has expired: check this host's clock")))
	}
	return newGSSAPI(s.ticket, func() error { return c.refused(principal, s.ticket) })
}

// refresh begins a fetch if one is due, and returns the present state.
func (c *ticketCache) refresh(principal string, log *slog.Logger) service {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.services[principal]
	if s == nil {
		s = new(service)
		c.services[principal] = s
	}
	if s.fetching == nil && time.Now().After(s.due) {
		s.fetching = make(chan struct{})
		go c.fetch(principal, s, log) // the library takes no context, but has timeouts
	}
	return *s
}

// fetch replaces the ticket of s. It logs the first failure that start will not report.
func (c *ticketCache) fetch(principal string, s *service, log *slog.Logger) {
	var t ticket
	id, err := c.recentLogin()
	if err == nil {
		t, err = id.serviceTicket(principal)
	}
	c.mu.Lock()
	before := *s
	if err == nil {
		s.ticket = t
	}
	s.err, s.fetching = err, nil
	s.due = nextFetch(t, err, time.Until(t.end)/2)
	c.mu.Unlock()
	close(before.fetching)
	if err != nil && before.err == nil && before.ticket.valid() {
		log.Warn("lock: Kerberos ticket not renewed: new connections will fail after "+before.ticket.end.Format(time.RFC3339),
			"backend", "zookeeper", "principal", principal, "err", err)
	}
}

// recentLogin lets the fetches for all servers share one login.
func (c *ticketCache) recentLogin() (identity, error) {
	c.loginMu.Lock()
	defer c.loginMu.Unlock()
	if time.Now().After(c.loginDue) {
		c.login, c.loginErr = c.o.logIn()
		c.loginDue = nextFetch(c.login.tgt, c.loginErr, 0)
	}
	return c.login, c.loginErr
}

// nextFetch returns when to repeat a fetch that has returned t or err. A ticket is kept for keep or
// retryDelay, but not beyond its end.
func nextFetch(t ticket, err error, keep time.Duration) time.Time {
	delay := retryDelay
	if refusedByKDC := isRefusal(err) && !errors.Is(err, errExpired); refusedByKDC {
		delay = refusalDelay
	} else if err == nil && t.valid() {
		delay = min(max(keep, retryDelay), time.Until(t.end))
	}
	return time.Now().Add(delay).Round(0) // by the wall clock, by which tickets also end during a suspend
}

// refused explains why a server did not accept t. If the server has a new key, a new ticket helps.
func (c *ticketCache) refused(principal string, t ticket) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if s := c.services[principal]; s.err == nil && s.ticket.fetched.Equal(t.fetched) {
		s.due = t.fetched.Add(retryDelay)
	}
	if time.Since(t.fetched) > retryDelay {
		return fmt.Errorf("the server refused the Kerberos ticket for %s: fetching a new one", principal)
	}
	return fmt.Errorf("%w: the server refused a new Kerberos ticket for %s: if it has a DigestLoginModule, use sasl=digest-md5; "+
		"otherwise compare server_principal with its JAAS file, and check its keytab and both clocks", lock.ErrRefused, principal)
}
