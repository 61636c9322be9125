package testserver

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/interlock-go/lock/internal/harness/child"
)

// Pgpool is a Pgpool-II before a primary and its standbys.
type Pgpool struct{ *Member }

// NeedPgpool starts one that balances reads equally among the servers, and ends it with the test.
// Settings are further lines for its configuration. The test fails if Pgpool has detached a server.
func NeedPgpool(t testing.TB, servers []*Postgres, settings ...string) *Pgpool {
	t.Helper()
	p, err := retryPorts(t.Context(), startTimeout, servers, func(ctx context.Context, servers []*Postgres) (*Pgpool, error) {
		return startPgpool(ctx, servers, settings)
	})
	if err != nil {
		skipOrFail(t, "pgpool", "install pgpool2", err)
	}
	endWith(t, func() error { return errors.Join(p.checkAttached(), Members{p.Member}.Stop()) })
	return p
}

func (p *Pgpool) checkAttached() error {
	status, err := os.ReadFile(filepath.Join(p.dir, "pgpool_status"))
	if strings.Contains(string(status), "down") {
		return fmt.Errorf("pgpool has detached a server: their states are %q", strings.Fields(string(status)))
	}
	return err
}

const pgpoolConfig = `backend_clustering_mode = 'streaming_replication'
listen_addresses = '127.0.0.1'
pcp_listen_addresses = ''
port = %d
socket_dir = '%s'
unix_socket_directories = '%[2]s'
pcp_socket_dir = '%[2]s'
wd_ipc_socket_dir = '%[2]s'
logdir = '%[2]s'
pid_file_name = '%[2]s/pgpool.pid'
sr_check_user = 'postgres'
pool_passwd = ''
`

func startPgpool(ctx context.Context, servers []*Postgres, settings []string) (_ *Pgpool, err error) {
	path, err := exec.LookPath("pgpool")
	if err != nil {
		if path, err = exec.LookPath("/usr/sbin/pgpool"); err != nil {
			return nil, unavailable("pgpool is not on PATH")
		}
	}
	as, err := unprivileged("postgres")
	if err != nil {
		return nil, err
	}
	port, err := freePort(ctx, false)
	if err != nil {
		return nil, err
	}
	home, err := os.MkdirTemp("", "interlock-pgpool-")
	if err != nil {
		return nil, err
	}
	config := filepath.Join(home, "pgpool.conf")
	h := &process{tempDir: home, Server: child.Server{
		Path: path, Args: []string{"-n", "-f", config, "-F", os.DevNull}, Dir: home, LogFile: filepath.Join(home, "pgpool.log"), User: as, Interrupt: true,
	}}
	defer func() {
		if err != nil {
			err = errors.Join(err, h.stop(), h.dispose())
		}
	}()
	text := fmt.Appendf(nil, pgpoolConfig, port, home)
	for i, server := range servers {
		text = fmt.Appendf(text, "backend_hostname%d = '127.0.0.1'\nbackend_port%[1]d = %d\nbackend_weight%[1]d = 1\n", i, server.port)
	}
	text = fmt.Appendln(text, strings.Join(settings, "\n"))
	if err := errors.Join(os.WriteFile(config, text, 0o600), as.Own(config), as.Own(home), h.Start()); err != nil {
		return nil, err
	}
	probe := func(ctx context.Context, addr string) error { return (&Postgres{addr: addr}).probe(ctx) }
	p := &Pgpool{&Member{addr: loopback(port), dir: home, host: h, probe: probe}}
	return p, p.awaitUp(ctx)
}
