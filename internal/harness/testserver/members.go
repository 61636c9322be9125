package testserver

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"strconv"
	"strings"
	"time"
)

// Member is one server of a cluster. Its methods may be called from many
// goroutines.
type Member struct {
	addr  string // of clients
	dir   string
	host  host
	probe probeFunc
}

// Members are the servers of a cluster.
type Members []*Member

// awaitUp returns when every member says that it is well.
func (ms Members) awaitUp(ctx context.Context) error {
	for _, m := range ms {
		if err := m.awaitUp(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (m *Member) awaitUp(ctx context.Context) error {
	return awaitReady(ctx, m.host, m.addr, func(ctx context.Context) error { return m.probe(ctx, m.addr) })
}

// A probeFunc returns nil if the server at addr is ready.
type probeFunc func(ctx context.Context, addr string) error

// memberFromEnv returns the running server whose address is in an environment variable.
func memberFromEnv(ctx context.Context, variable string, needsOwn bool, probe probeFunc) (*Member, error) {
	addr := os.Getenv(variable)
	if addr == "" {
		return nil, unavailable("%s is not set", variable)
	}
	if needsOwn {
		return nil, unavailable("%s is set, but the test needs a server of its own", variable)
	}
	if err := checkAddr(variable, addr); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	if err := probe(ctx, addr); err != nil {
		return nil, fmt.Errorf("%s=%s does not answer: %w", variable, addr, err)
	}
	return &Member{addr: addr, host: foreign{addr}, probe: probe}, nil
}

// checkAddr keeps addr out of its errors: it may be a URL with a password.
func checkAddr(variable, addr string) error {
	_, port, err := net.SplitHostPort(addr)
	if err != nil || strings.ContainsAny(addr, "@/") {
		return fmt.Errorf("%s is not host:port", variable)
	}
	if _, err := strconv.Atoi(port); err != nil {
		return fmt.Errorf("%s: the port is not a number", variable)
	}
	return nil
}

// port is that of the member's address, which was checked.
func (m *Member) port() int {
	_, text, _ := net.SplitHostPort(m.addr)
	port, _ := strconv.Atoi(text)
	return port
}

// Addrs are the members' addresses for clients.
func (ms Members) Addrs() []string {
	var all []string
	for _, m := range ms {
		all = append(all, m.addr)
	}
	return all
}

// Stop ends all members, for good, and removes their files.
func (ms Members) Stop() error {
	return ms.each(func(m *Member) error { return errors.Join(m.host.stop(), m.host.dispose()) })
}

func (ms Members) each(do func(*Member) error) error {
	var errs []error
	for _, m := range ms {
		errs = append(errs, do(m))
	}
	return errors.Join(errs...)
}

// Pause stops every member.
func (ms Members) Pause() error { return ms.each((*Member).Pause) }

// Resume lets every member go on.
func (ms Members) Resume() error { return ms.each((*Member).Resume) }

// Kill ends every member as a crash would.
func (ms Members) Kill() error { return ms.each((*Member).Kill) }

// Restart starts every member again, and returns when all are well.
func (ms Members) Restart() error {
	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()
	if err := ms.each(func(m *Member) error { return errors.Join(m.host.stop(), m.host.start(ctx)) }); err != nil {
		return err
	}
	return ms.awaitUp(ctx)
}

// Addr is the member's address for clients.
func (m *Member) Addr() string { return m.addr }

// Dir is the member's folder.
func (m *Member) Dir() string { return m.dir }

// Pause stops the member in its tracks: connections stay open, nothing answers.
func (m *Member) Pause() error { return m.host.pause() }

// Resume undoes Pause.
func (m *Member) Resume() error { return m.host.resume() }

// Kill ends the member as a crash does.
func (m *Member) Kill() error { return m.host.kill() }

// Restart starts the member again, after a clean stop if it runs, and returns
// when it is well.
func (m *Member) Restart() error { return Members{m}.Restart() }
