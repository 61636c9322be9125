package pgsession

import (
	"context"
	"io"
	"math/rand/v2"
	"net"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/postgres/internal/pgconnect"
)

var must = expect.OK

// owner accepts every session, and ignores what happens to it.
type owner struct {
	use     Use
	session *Session
}

func (o *owner) Accept(_ context.Context, s *Session, _ *pgconn.PgConn) error {
	o.session = s
	return nil
}

func (o *owner) Use() Use  { return o.use }
func (*owner) OnTick(bool) {}

func (*owner) OnEnd(bool) (beforeClose, afterClose func()) { return func() {}, func() {} }

func sharedURL(t *testing.T) string {
	return testserver.NeedPostgres(t, testserver.PostgresOptions{}).URL()
}

func ownURL(t *testing.T) string {
	return testserver.NeedPostgres(t, testserver.PostgresOptions{Own: true}).URL()
}

func clientOn(t *testing.T, url string) *Client {
	t.Helper()
	connector := pgconnect.New(func(context.Context) (*pgconn.Config, error) { return pgconn.ParseConfig(url) })
	t.Cleanup(connector.Close)
	c := NewClient(t.Context(), connector, func(string) int64 { return rand.Int64N(1 << 62) })
	t.Cleanup(c.Close)
	return c
}

func sessionOn(t *testing.T, url string) *Session {
	t.Helper()
	o := new(owner)
	must(t, clientOn(t, url).Open(expect.Context(t), time.Minute, o))
	t.Cleanup(o.session.Close)
	return o.session
}

// offlineSession returns a session without a server. Its requests are never answered.
func offlineSession(t *testing.T) *Session {
	conn, _ := net.Pipe()
	noServer := pgconnect.New(func(context.Context) (*pgconn.Config, error) { return nil, ErrClosed })
	s := &Session{
		TTL: time.Minute, client: NewClient(t.Context(), noServer, func(string) int64 { return 1 }), owner: new(owner), mark: "mark",
		confirmed: driver.Now(), conn: conn, writer: io.Discard, sender: make(chan struct{}, 1), done: make(chan struct{}),
	}
	s.out = s.newExchange()
	return s
}
