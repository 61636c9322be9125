//go:build unix

package natsstore

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/conformance"
)

func serverProgram(t *testing.T) string {
	program, err := exec.LookPath(cmp.Or(os.Getenv("NATS_SERVER"), "nats-server"))
	if err != nil {
		t.Skipf("NOT RUN: %s needs nats-server on PATH, or its path in NATS_SERVER: %v", t.Name(), err)
	}
	return program
}

func TestConformance(t *testing.T) {
	program := serverProgram(t)
	conformance.Run(t, conformance.Subject{
		// The suite runs this test again in child processes, so start the server only here.
		Start: func(ctx context.Context) (*conformance.Server, error) {
			return startServer(ctx, program, t.TempDir())
		},
		SmallestPool: func(url string) string { return url }, // the client has one connection anyway
		// Maintenance is not set: the client cannot reconnect while DNS fails, and leaves a
		// silent address too late.
	})
}

// A server before 2.11 ignores the setting allow_msg_ttl, and so does this one behind its proxy.
func TestOpen_MessagesCannotExpire_IsRefused(t *testing.T) {
	srv, err := startServer(t.Context(), serverProgram(t), t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer srv.Stop()
	proxy, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer proxy.Close()
	go func() {
		client, err := proxy.Accept()
		if err != nil {
			return
		}
		defer client.Close()
		server, err := new(net.Dialer).DialContext(t.Context(), "tcp", strings.TrimPrefix(srv.URL, "nats://"))
		if err != nil {
			return
		}
		defer server.Close()
		go io.Copy(client, server)
		for lines := bufio.NewScanner(client); lines.Scan(); {
			fmt.Fprint(server, strings.Replace(lines.Text(), `"allow_msg_ttl":true`, `"allow_msg_ttl":null`, 1), "\r\n")
		}
	}()
	if _, err := lock.Open(t.Context(), "nats://"+proxy.Addr().String()+"?prefix=old"); !errors.Is(err, lock.ErrUnsupported) {
		t.Errorf("got %v, want ErrUnsupported", err)
	}
}

// server is a nats-server on loopback.
type server struct {
	program, dir, addr string
	process            *exec.Cmd
	admin              *store // reads and deletes entries behind the holders' backs

	users map[string]string // their passwords
}

func startServer(ctx context.Context, program, dir string) (*conformance.Server, error) {
	l, err := new(net.ListenConfig).Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	s := &server{program: program, dir: dir, addr: l.Addr().String(), users: map[string]string{"anonymous": "unused"}}
	if err := errors.Join(l.Close(), s.configure()); err != nil {
		return nil, err
	}
	if err := s.start(ctx); err != nil {
		return nil, err
	}
	return &conformance.Server{
		URL:     "nats://" + s.addr,
		Stop:    s.kill,
		Pause:   func() error { return s.process.Process.Signal(syscall.SIGSTOP) },
		Resume:  func() error { return s.process.Process.Signal(syscall.SIGCONT) },
		Kill:    s.kill,
		Restart: func() error { return s.start(ctx) },
		Steal:   s.steal,
		Residue: s.residue,
		Login:   s.login,
	}, nil
}

func (s *server) configFile() string { return filepath.Join(s.dir, "nats.conf") }

func (s *server) configure() error {
	var users []string
	for user, password := range s.users {
		users = append(users, fmt.Sprintf("{user: %q, password: %q}", user, password))
	}
	const config = `
listen: %q
jetstream: {store_dir: %q, sync_interval: always}
authorization: {users: [%s]}
no_auth_user: anonymous
`
	return os.WriteFile(s.configFile(), fmt.Appendf(nil, config, s.addr, s.dir, strings.Join(users, ", ")), 0o600)
}

func (s *server) start(ctx context.Context) error {
	s.process = exec.CommandContext(ctx, s.program, "--config", s.configFile())
	if err := s.process.Start(); err != nil {
		return err
	}
	admin, err := connect(ctx, "nats://"+s.addr)
	if err == nil {
		s.admin = admin
	}
	return err
}

func (s *server) kill() error {
	err := s.process.Process.Kill()
	_ = s.process.Wait() // it reports the kill
	return errors.Join(err, s.admin.Close())
}

// connect waits until the server accepts a client.
func connect(ctx context.Context, url string) (*store, error) {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	for {
		s, err := lock.OpenBackend(ctx, url)
		if err == nil {
			return s.(*store), nil
		}
		if ctx.Err() != nil {
			return nil, fmt.Errorf("waiting for nats-server: %w", err)
		}
		time.Sleep(20 * time.Millisecond)
	}
}

func (s *server) steal(ctx context.Context, name string) error {
	return s.admin.stream.Purge(ctx, jetstream.WithPurgeSubject(s.admin.subject(name)))
}

// residue does not list the entry of a free lock, which stays for freeTTL.
func (s *server) residue(ctx context.Context, name string) ([]string, error) {
	e, err := s.admin.read(ctx, name)
	if err != nil || e.ID == "" {
		return nil, err
	}
	return []string{e.ID}, nil
}

func (s *server) login(ctx context.Context, user, password string) error {
	s.users[user] = password
	if err := errors.Join(s.configure(), s.process.Process.Signal(syscall.SIGHUP)); err != nil {
		return err
	}
	u := url.URL{Scheme: "nats", User: url.UserPassword(user, password), Host: s.addr}
	client, err := connect(ctx, u.String()) // the server reloads in the background
	if err != nil {
		return err
	}
	return client.Close()
}
