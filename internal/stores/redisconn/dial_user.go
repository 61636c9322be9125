package redisconn

import (
	"context"
	"net"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock/internal/storekit/dialer"
)

// userDialer puts a dialer.Dialer around the dial function of a client. go-redis does not show
// whether that is its default, or leads to a proxy that alone knows the name. So the function gets
// the name until it has connected to one of the name's addresses, and from then on an address.
type userDialer struct {
	*dialer.Dialer
	theirs     dialer.DialFunc
	serverName bool        // TLS checks a name that does not come from the address
	direct     atomic.Bool // theirs has connected to an address of the name
}

func newUserDialer(o *goredis.Options) *userDialer {
	dial := o.Dialer
	d := &userDialer{serverName: o.TLSConfig != nil && o.TLSConfig.ServerName != ""}
	d.theirs = func(ctx context.Context, network, addr string) (net.Conn, error) {
		return checked(dial(ctx, network, addr))
	}
	d.Dialer = dialer.New(dialer.Config{Dial: d.theirs, Lookup: func(ctx context.Context, host string) ([]string, error) {
		return net.DefaultResolver.LookupHost(ctx, host)
	}})
	return d
}

func (d *userDialer) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	if d.direct.Load() {
		if conn, err := d.Dial(ctx, network, addr); err == nil || ctx.Err() != nil {
			return conn, err
		}
	}
	conn, err := d.theirs(ctx, network, addr)
	if err == nil {
		d.direct.Store(d.isDirect(ctx, conn, addr))
	}
	return conn, err
}

// isDirect reports whether conn could as well have been dialed by an IP address of addr.
func (d *userDialer) isDirect(ctx context.Context, conn net.Conn, addr string) bool {
	host, port, _ := net.SplitHostPort(addr)
	remote, ok := conn.RemoteAddr().(*net.TCPAddr)
	_, encrypted := conn.(interface {
		HandshakeContext(ctx context.Context) error
	})
	isDirect := ok && strconv.Itoa(remote.Port) == port
	needsHostName := encrypted && !d.serverName
	if !isDirect || net.ParseIP(host) != nil || needsHostName || dialer.Made(conn) {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	addrs, _ := d.Lookup(ctx, host) // the next connection tries again
	return slices.Contains(addrs, remote.IP.String())
}
