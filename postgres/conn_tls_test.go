package postgres

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"math/big"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/postgres/internal/pgsession"
)

// encrypt has the server take TLS.
func encrypt(t testing.TB, s *testserver.Postgres, admin *pgxpool.Pool) {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	must(t, err)
	about := &x509.Certificate{SerialNumber: big.NewInt(1), NotAfter: time.Now().Add(time.Hour), DNSNames: []string{"localhost"}}
	cert, err := x509.CreateCertificate(rand.Reader, about, about, &key.PublicKey, key)
	must(t, err)
	secret, err := x509.MarshalPKCS8PrivateKey(key)
	must(t, err)
	for file, block := range map[string]*pem.Block{"server.crt": {Type: "CERTIFICATE", Bytes: cert}, "server.key": {Type: "PRIVATE KEY", Bytes: secret}} {
		// The server writes it, since the file has to be its own. COPY's text has \n.
		_, err := admin.Exec(t.Context(), "COPY (SELECT unnest(string_to_array("+quote(strings.TrimSpace(string(pem.EncodeToMemory(block))))+", E'\\n'))) TO PROGRAM 'umask 077; cat >"+file+"'")
		must(t, err)
	}
	for _, set := range []string{"ALTER SYSTEM SET ssl = on", "SELECT pg_reload_conf()"} {
		_, err := admin.Exec(t.Context(), set)
		must(t, err)
	}
	within(t, 10*time.Second, "the server takes TLS", func() bool {
		p, err := pgxpool.New(t.Context(), strings.Replace(s.URL(), "sslmode=disable", "sslmode=require", 1))
		must(t, err)
		defer p.Close()
		return p.Ping(t.Context()) == nil
	})
}

// Over TLS too an answer can be left, and read later.
func TestTLS(t *testing.T) {
	t.Parallel()
	s := own(t)
	admin := poolOf(t, s.URL())
	encrypt(t, s, admin)
	st := storeOn(t, strings.Replace(s.URL(), "sslmode=disable", "sslmode=require", 1), Options{})
	holder := expect.Take(t, st, "n")
	on := holder.Data.(*claimState).s
	must(t, holder.Renew(t.Context()))
	for range 5 {
		w := expect.NewClaim(st, "n")
		w.Queue = true
		_ = w.Take(t.Context())
		ctx, cancel := context.WithTimeout(t.Context(), slice/4)
		st.Wait(ctx, &w.Claim)
		cancel()
		within(t, 15*time.Second, "the waiter is gone", func() bool { return w.Free(t.Context()) == nil })
	}
	ctx, cancel := context.WithTimeout(t.Context(), slice/4)
	defer cancel()
	_, _ = on.value(ctx, pgsession.Unguarded("test_sleep", "SELECT pg_sleep(0.4)"))
	must(t, holder.Renew(t.Context())) // a session whose answer was left goes on
	terminate(t, admin, "n")
	within(t, 15*time.Second, "the end of a session that rests is seen", func() bool { return holder.Data.(*claimState).s.Err() != nil })
}
