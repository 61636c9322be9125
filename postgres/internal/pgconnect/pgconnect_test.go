package pgconnect

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
)

// The addresses of fakeDial.
const (
	good     = "127.0.0.1:1"
	down     = "127.0.0.1:2"
	silent   = "127.0.0.1:3"
	refusing = "127.0.0.1:4"
)

var errDown = errors.New("down")

// fakeDial connects to a server in memory, which answers only the login.
func fakeDial(_ context.Context, _, addr string) (net.Conn, error) {
	if addr == down {
		return nil, errDown
	}
	client, conn := net.Pipe()
	go func() {
		defer conn.Close()
		backend := pgproto3.NewBackend(conn, conn)
		_, _ = backend.ReceiveStartupMessage()
		switch addr {
		case good:
			backend.Send(&pgproto3.AuthenticationOk{})
			backend.Send(&pgproto3.ReadyForQuery{TxStatus: 'I'})
		case refusing:
			backend.Send(&pgproto3.ErrorResponse{Severity: "FATAL", Code: "28P01"})
		}
		_ = backend.Flush()
		_, _ = io.Copy(io.Discard, conn)
	}()
	return client, nil
}

// poolAt returns the configuration for a host db.test with those addresses.
func poolAt(t *testing.T, addrs ...string) *pgxpool.Config {
	pool, err := pgxpool.ParseConfig("postgres://app@db.test/shop?sslmode=disable")
	expect.OK(t, err)
	pool.ConnConfig.DialFunc = fakeDial
	pool.ConnConfig.LookupFunc = func(context.Context, string) ([]string, error) { return addrs, nil }
	return pool
}

func connectorAt(t *testing.T, addrs ...string) *Connector {
	config := poolAt(t, addrs...).ConnConfig.Config
	c := New(func(context.Context) (*pgconn.Config, error) { return config.Copy(), nil })
	t.Cleanup(c.Close)
	return c
}

func TestConnect_SilentServer_DelaysOnlyTheFirstLogin(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		c := connectorAt(t, silent, good)
		ctx, cancel := context.WithTimeout(t.Context(), addressTimeout/2)
		defer cancel()
		var dialed []string
		for range 2 {
			conn, err := c.Connect(ctx, Options{OnDial: func(addr string) { dialed = append(dialed, addr) }})
			expect.OK(t, err)
			Close(conn)
		}
		if want := []string{silent, good, good}; !slices.Equal(dialed, want) {
			t.Errorf("dialed %v, want %v", dialed, want)
		}
	})
}

func TestConnect_OnlyAddr_TriesNoOther(t *testing.T) {
	_, err := connectorAt(t, good, refusing).Connect(expect.Context(t), Options{OnlyAddr: refusing})
	if !errors.Is(err, lock.ErrRefused) {
		t.Errorf("got %v, want a refusal", err)
	}
}

func TestConfigOf_HookHangs_GivesUp(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		pool, began := poolAt(t), time.Now()
		pool.BeforeConnect = func(context.Context, *pgx.ConnConfig) error { <-t.Context().Done(); return nil }
		_, err := configOf(t.Context(), pool)
		if took := time.Since(began); !errors.Is(err, lock.ErrUnavailable) || took != callbackTimeout {
			t.Errorf("got %v after %v, want ErrUnavailable after %v", err, took, callbackTimeout)
		}
	})
}

func TestTableSource_HookSetsDialFunc_EachLoginUsesItsOwn(t *testing.T) {
	pool := poolAt(t, good)
	var want error
	pool.BeforeConnect = func(_ context.Context, c *pgx.ConnConfig) error {
		own := want
		c.DialFunc = func(context.Context, string, string) (net.Conn, error) { return nil, own }
		return nil
	}
	source := TableSource(pool, 1)
	defer source.Close()
	for _, want = range []error{errDown, net.ErrClosed} {
		if _, err := source.Connect(expect.Context(t)); !errors.Is(err, want) {
			t.Errorf("got %v, want %v", err, want)
		}
	}
}

func TestNamesServer(t *testing.T) {
	for _, addrs := range [][]string{{down}, {refusing}, {down, refusing}} {
		_, err := connectorAt(t, addrs...).Connect(expect.Context(t), Options{})
		if !NamesServer(err, "db.test") || !strings.Contains(err.Error(), "db.test") {
			t.Errorf("%v does not name the server", err)
		}
	}
	if err := fmt.Errorf("use postgres+table: %w", &pgconn.PgError{}); NamesServer(err, "postgres") {
		t.Errorf("a word of %q counts as the host", err)
	}
}
