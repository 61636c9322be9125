package errclass

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"testing"

	"github.com/interlock-go/lock"
)

func TestPostgresLogin_RefusedOnlyWithoutATemporaryFailure(t *testing.T) {
	at := func(prefix string) func(error) error {
		return func(err error) error { return fmt.Errorf("%s: %w", prefix, err) }
	}
	a, a6, a2, b := at("127.0.0.1:1 (a)"), at("[::1]:1 (a)"), at("127.0.0.3:1 (a)"), at("127.0.0.2:1 (standby)")
	hba, password := pgError{"28000", "no pg_hba.conf entry"}, pgError{"28P01", "password authentication failed"}
	down, standby, noTLS := &net.OpError{Op: "dial", Err: io.EOF}, errors.New("read only connection"), errors.New("server refused TLS connection")
	for want, cases := range map[error]map[string][]error{
		lock.ErrUnavailable: {
			"starting":                 {a(pgError{"57P03", "starting up"}), a(hba)},
			"full, plain text first":   {a(hba), a(pgError{"53300", "too many clients"})},
			"reset":                    {a(io.EOF), a(hba)},
			"primary down":             {a(down), a(down), b(standby), b(hba)},
			"two standbys":             {a(standby), a(hba), b(standby), b(hba)},
			"another host is down":     {a6(down), b(password)},
			"another address is down":  {a2(down), a(hba)},
			"a dual-stack one is down": {a(hba), a6(hba), a2(down), at("[::3]:1 (a)")(down)},
			"a name does not resolve":  {&net.DNSError{}, b(hba)},
			"a bad certificate":        {a(down), b(&tls.CertificateVerificationError{Err: io.EOF})},
			"lib/pq":                   {at("connecting to a:1")(hba), at("connecting to b:1")(down)},
		},
		lock.ErrRefused: {
			"wrong password":      {a(hba), a(password)},
			"no line":             {a(hba), a(hba)},
			"no line and no TLS":  {a(noTLS), a(hba)},
			"localhost":           {a6(down), a(noTLS), a6(down), a(password)},
			"the primary refuses": {b(standby), b(hba), a(hba), a(hba)},
			"PgBouncer with TLS":  {a(pgError{"08P01", "SASL authentication failed"}), a(pgError{"08P01", "SSL required"})},
		},
	} {
		for what, attempts := range cases {
			got := fmt.Errorf("failed to connect: %w", errors.Join(attempts...))
			for range 2 { // the table judges the errors of its connector again
				got = Classify(PostgresLogin(got), PermanentInPostgres)
				if !errors.Is(got, want) || errors.Is(got, lock.ErrRefused) == errors.Is(got, lock.ErrUnavailable) {
					t.Errorf("%s: got %q, want only %v", what, got, want)
				}
			}
		}
	}
}

func TestMySQLLogin_AbortedHandshakeIsTemporary(t *testing.T) {
	if got := Classify(MySQLLogin(tls.RecordHeaderError{}), PermanentInMySQL); !errors.Is(got, lock.ErrUnavailable) {
		t.Errorf("got %v, want ErrUnavailable", got)
	}
}
