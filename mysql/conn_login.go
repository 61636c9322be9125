package mysql

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/storekit/errclass"
)

// logIn makes the connection of db, which the caller closes. mysql_native_password needs SHA-1,
// and so does caching_sha2_password without TLS.
func logIn(ctx context.Context, db *sql.DB) (conn *sql.Conn, err error) {
	defer errclass.RecoverFIPS(&err, "use caching_sha2_password for the user and as the server's default, or a client certificate without a password")
	if conn, err = db.Conn(ctx); errclass.IsForbiddenByFIPS(err) && strings.Contains(err.Error(), "crypto/rsa") {
		err = fmt.Errorf("use TLS, without which the password is encrypted with RSA and SHA-1: %w", err)
	}
	return conn, err
}

// login has the failed attempts at the addresses of one host.
type login struct {
	name     string // host:port
	attempts []errclass.Attempt
}

// add records an attempt. A nil err stands for a read-only server, and a nil socket for a failed dial.
func (l *login) add(socket net.Conn, err error) {
	a := errclass.Attempt{Host: l.name, Err: classifyError(err)}
	if err == nil {
		a.Err, a.Standby = errReadOnly, true
	}
	if socket != nil && socket.RemoteAddr() != nil {
		a.Addr = socket.RemoteAddr().String()
	}
	l.attempts = append(l.attempts, a)
}

// verdict returns the error of the whole login if one of several addresses refused it, and else nil.
func (l *login) verdict(addrs []string) error {
	if len(addrs) < 2 || !slices.ContainsFunc(l.attempts, func(a errclass.Attempt) bool { return errors.Is(a.Err, lock.ErrRefused) }) {
		return nil
	}
	attempts := slices.Clone(l.attempts)
	for _, addr := range addrs { // a dial does not report the addresses that it passed over
		if !slices.ContainsFunc(attempts, func(a errclass.Attempt) bool { return a.Addr == addr }) {
			err := &net.OpError{Op: "dial", Net: "tcp", Err: errors.New(addr + " was not reached")}
			attempts = append(attempts, errclass.Attempt{Host: l.name, Addr: addr, Err: classifyError(err)})
		}
	}
	return errclass.Login(attempts...)
}
