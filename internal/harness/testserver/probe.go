package testserver

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"strings"
	"time"
)

func (r *Redis) awaitUp(ctx context.Context) error { return awaitReady(ctx, r.host, r.addr, r.probe) }

// probe sends one PING in the protocol's own words: client libraries wait about
// a second after a refused first dial. Any answer will do, an error too, except
// that the server loads its data still.
func (r *Redis) probe(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	var d net.Dialer
	conn, err := d.DialContext(ctx, "tcp", r.addr)
	if err != nil {
		return err
	}
	defer conn.Close()
	if deadline, ok := ctx.Deadline(); ok {
		if err := conn.SetDeadline(deadline); err != nil {
			return err
		}
	}
	if r.certs != nil {
		cfg, err := r.certs.Client()
		if err != nil {
			return err
		}
		conn = tls.Client(conn, cfg)
	}
	if _, err := conn.Write([]byte("PING\r\n")); err != nil {
		return err
	}
	line, err := bufio.NewReader(conn).ReadString('\n')
	switch {
	case err != nil:
		return err
	case strings.HasPrefix(line, "-LOADING"):
		return errors.New("the server is loading its data")
	case line[0] != '+' && line[0] != '-':
		return fmt.Errorf("not a Redis server: it answered PING with %q", line)
	}
	return nil
}
