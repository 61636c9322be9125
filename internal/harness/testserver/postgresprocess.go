package testserver

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/interlock-go/lock/internal/harness/child"
)

// postgresPrograms is the folder of initdb and postgres: one on PATH, or the
// newest of Debian's, which are not on PATH.
func postgresPrograms() (string, error) {
	if path, err := exec.LookPath("postgres"); err == nil {
		if real, err := filepath.EvalSymlinks(path); err == nil {
			path = real
		}
		if _, err := os.Stat(filepath.Join(filepath.Dir(path), "initdb")); err == nil {
			return filepath.Dir(path), nil
		}
	}
	found, err := filepath.Glob("/usr/lib/postgresql/*/bin/initdb")
	if err != nil || len(found) == 0 {
		return "", unavailable("postgres is not on PATH, nor in /usr/lib/postgresql")
	}
	slices.SortFunc(found, func(a, b string) int { return postgresVersion(a) - postgresVersion(b) })
	return filepath.Dir(found[len(found)-1]), nil
}

// postgresVersion reads it from a path such as /usr/lib/postgresql/15/bin/initdb.
func postgresVersion(path string) int {
	n, _ := strconv.Atoi(filepath.Base(filepath.Dir(filepath.Dir(path))))
	return n
}

func startPostgresProcess(ctx context.Context, o PostgresOptions) (_ *Postgres, err error) {
	bin, err := postgresPrograms()
	if err != nil {
		return nil, err
	}
	as, err := unprivileged("postgres")
	if err != nil {
		return nil, err
	}
	port, err := freePort(ctx, false)
	if err != nil {
		return nil, err
	}
	// Not in a test's own folder, whose parent shuts another user out.
	home, err := os.MkdirTemp("", "interlock-postgres-")
	if err != nil {
		return nil, err
	}
	data := filepath.Join(home, "data")
	p := &process{tempDir: home, pidFile: filepath.Join(data, "postmaster.pid"), Server: child.Server{
		Path: filepath.Join(bin, "postgres"), Dir: data, LogFile: filepath.Join(home, "postgres.log"),
		User: as, Interrupt: true, ShutdownTimeout: shutdownTimeout(o.Stock), Subgroups: true, Args: postgresArgs(port, "127.0.0.1", data, o),
		Env: []string{"LC_ALL=C"}, // on macOS it exits without a valid locale
	}}
	s := &Postgres{o: o, addr: loopback(port), port: port, url: postgresURL(port), dir: data, host: p}
	defer func() {
		if err != nil {
			err = errors.Join(err, s.Stop())
		}
	}()
	if err := as.Own(home); err != nil {
		return nil, err
	}
	if o.TLS {
		if s.certs, err = makeCertsFor(as, home); err != nil {
			return nil, err
		}
		p.Args = append(p.Args, "-c", "ssl=on", "-c", "ssl_ca_file="+s.certs.CA, "-c", "ssl_cert_file="+s.certs.serverCert, "-c", "ssl_key_file="+s.certs.serverKey)
	}
	make := exec.CommandContext(ctx, filepath.Join(bin, "initdb"), "-D", data, "-U", "postgres", "-A", "trust", "-E", "UTF8", "--locale=C", "--no-sync")
	if m := o.StandbyOf; m != nil {
		make = exec.CommandContext(ctx, filepath.Join(bin, "pg_basebackup"), "-D", data, "-h", "127.0.0.1", "-p", strconv.Itoa(m.port), "-U", "postgres",
			"-c", "fast", "-X", "stream", "-R", "--no-sync")
	}
	make.Dir = home
	if o.Stock || o.StandbyOf != nil { // stock servers have distinct system identifiers, as real ones do
		err = as.Run(make)
	} else {
		err = initOrCopy(bin, data, as, func() error { return as.Run(make) })
	}
	if err != nil {
		return nil, err
	}
	if err := p.Start(); err != nil {
		return nil, err
	}
	return s, s.awaitUp(ctx)
}

func postgresURL(port int) string {
	return fmt.Sprintf("postgres://postgres@%s/postgres?sslmode=disable", loopback(port))
}

// postgresArgs is the command line of a Postgres that listens on bind:port. data is empty in
// a container, which keeps its Unix socket: the image sets up the database through it.
func postgresArgs(port int, bind, data string, o PostgresOptions) []string {
	settings := []string{"listen_addresses=" + bind}
	if !o.Stock {
		settings = append(settings, "max_connections=200", "shared_buffers=16MB", "autovacuum=off", "jit=off", "logging_collector=off")
	}
	args := []string{"-p", strconv.Itoa(port)}
	if data != "" {
		args = append(args, "-D", data, "-c", "unix_socket_directories=")
	}
	for _, s := range append(settings, o.Settings...) {
		args = append(args, "-c", s)
	}
	return args
}

// Promote makes a standby a primary, and returns when it is one.
func (p *Postgres) Promote(ctx context.Context) error {
	h, ok := p.host.(*process)
	if !ok || p.o.StandbyOf == nil {
		return errors.New("this postgres is no standby: start it with PostgresOptions.StandbyOf")
	}
	cmd := exec.CommandContext(ctx, filepath.Join(filepath.Dir(h.Path), "pg_ctl"), "promote", "-w", "-D", p.dir)
	cmd.Dir = h.tempDir
	return h.User.Run(cmd)
}

// PgBouncer is a connection pooler before a Postgres.
type PgBouncer struct {
	*Member // its Dir has pgbouncer.ini and users.txt

	killed atomic.Bool
}

// Kill ends the pooler as a crash does. Any other crash fails the test.
func (b *PgBouncer) Kill() error {
	b.killed.Store(true)
	return b.Member.Kill()
}

// NeedPgBouncer starts one in a pool mode: session, transaction or statement. It
// ends with the test. Settings are lines for its configuration.
func NeedPgBouncer(t testing.TB, p *Postgres, mode string, settings ...string) *PgBouncer {
	t.Helper()
	b, err := retryPorts(t.Context(), startTimeout, p, func(ctx context.Context, p *Postgres) (*PgBouncer, error) {
		return startPgBouncer(ctx, p, mode, settings)
	})
	if err != nil {
		skipOrFail(t, "pgbouncer", "install pgbouncer", err)
	}
	endWith(t, func() error {
		var crashed error
		if !b.killed.Load() {
			crashed = b.host.(*process).Err()
		}
		return errors.Join(crashed, Members{b.Member}.Stop())
	})
	return b
}

// URL is that of the database postgres behind the pooler.
func (b *PgBouncer) URL() string {
	return "postgres://postgres@" + b.addr + "/postgres?sslmode=disable"
}

func startPgBouncer(ctx context.Context, p *Postgres, mode string, settings []string) (_ *PgBouncer, err error) {
	path, err := exec.LookPath("pgbouncer")
	if err != nil {
		if path, err = exec.LookPath("/usr/sbin/pgbouncer"); err != nil {
			return nil, unavailable("pgbouncer is not on PATH")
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
	home, err := os.MkdirTemp("", "interlock-pgbouncer-")
	if err != nil {
		return nil, err
	}
	config, users := filepath.Join(home, "pgbouncer.ini"), filepath.Join(home, "users.txt")
	h := &process{tempDir: home, Server: child.Server{
		Path: path, Args: []string{config}, Dir: home, LogFile: filepath.Join(home, "pgbouncer.log"), User: as, Interrupt: true,
		Urgent: true, // its only thread needs 10 ms for each SCRAM login, and falls behind among hundreds of others
	}}
	probe := func(ctx context.Context, addr string) error { return (&Postgres{addr: addr}).probe(ctx) }
	b := &PgBouncer{Member: &Member{addr: loopback(port), dir: home, host: h, probe: probe}}
	defer func() {
		if err != nil {
			err = errors.Join(err, h.stop(), h.dispose())
		}
	}()
	text := fmt.Sprintf("[databases]\n* = host=127.0.0.1 port=%d\n[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = %d\nunix_socket_dir =\nauth_type = trust\nauth_file = %s\npool_mode = %s\n%s\n",
		p.port, port, users, mode, strings.Join(settings, "\n"))
	for file, content := range map[string]string{config: text, users: "\"postgres\" \"\"\n"} {
		if err := errors.Join(os.WriteFile(file, []byte(content), 0o600), as.Own(file)); err != nil {
			return nil, err
		}
	}
	if err := errors.Join(as.Own(home), h.Start()); err != nil {
		return nil, err
	}
	return b, b.awaitUp(ctx)
}
