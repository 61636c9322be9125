package kubernetes

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"path"
	"strings"
	"sync/atomic"
	"time"

	coordination "k8s.io/api/coordination/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	utilnet "k8s.io/apimachinery/pkg/util/net"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/transport"
	"k8s.io/client-go/util/connrotation"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/storekit/dialer"
	"github.com/interlock-go/lock/internal/storekit/httpconn"
)

const apiPath = "/apis/coordination.k8s.io/v1"

// connectTimeout is how long a new connection may take to answer before the next address is tried.
const connectTimeout = 3 * time.Second

// conn sends requests for Leases. It does not use the typed client, which hides the Date
// header and links every API group.
type conn struct {
	client     *rest.RESTClient
	transport  http.RoundTripper
	monitor    *httpconn.Monitor
	fixedToken bool   // the credentials are a token that is never read again
	mayHang    bool   // transport may ignore a context: it is the user's, or runs a credential plugin
	disconnect func() // closes the connections, if they are its own
	closeDead  func() // nil unless they are
	close      func()
}

// CheckConns implements [lease.ConnChecker].
func (c *conn) CheckConns() {
	if c.closeDead != nil {
		c.closeDead()
	}
}

// connFromConfig makes connections of its own.
func connFromConfig(config *rest.Config, namespace string) (*conn, error) {
	config.UserAgent, config.Timeout = "interlock", 0
	// In a pool, replies on the other connections would hide a dead one from the monitor.
	config.MinConnectionPoolSize = 0
	if config.Proxy == nil { // the default, but set it keeps the transport out of client-go's global cache
		config.Proxy = utilnet.NewProxierWithNoProxyCIDR(http.ProxyFromEnvironment)
	}
	var d *dialer.Dialer
	probe := func(ctx context.Context, _ string) error { return probeServer(ctx, d, config, namespace) }
	d = dialer.New(dialer.Config{Timeout: 30 * time.Second, Probe: probe})
	open := connrotation.NewDialer(d.Dial)
	c, err := newConn(config, open.DialContext)
	if err != nil {
		d.Close()
		return nil, err
	}
	c.monitor, c.disconnect = httpconn.ForDialer(connectionStatus, d), open.CloseAll
	c.closeDead = func() { d.CloseDead(probe) }
	c.close = func() {
		c.monitor.Close()
		d.Close()
		open.CloseAll()
	}
	return c, nil
}

func newConn(shared *rest.Config, dial dialer.DialFunc) (*conn, error) {
	config := *shared
	config.Dial = dial
	base, _, err := rest.DefaultServerUrlFor(&config)
	if err != nil {
		return nil, err
	}
	c := &conn{
		fixedToken: config.BearerToken != "" && config.BearerTokenFile == "",
		mayHang:    config.ExecProvider != nil || config.AuthProvider != nil,
		monitor:    httpconn.New(connectionStatus, func() {}),
	}
	if c.transport, err = rest.TransportFor(&config); err != nil {
		return nil, err
	}
	// By itself client-go sends a rejected token for up to 50 s before it reads the file again.
	tokens := transport.NewCachedFileTokenSource(config.BearerTokenFile)
	if _, err := tokens.Token(); err == nil {
		c.transport = transport.ResettableTokenSourceWrapTransport(tokens)(c.transport)
	}
	return c, c.init(base)
}

// probeServer reads a Lease over a new connection. That needs a new transport, since HTTP/2
// sends all requests over one connection.
func probeServer(ctx context.Context, d *dialer.Dialer, config *rest.Config, namespace string) error {
	var works atomic.Bool
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	c, err := newConn(config, func(_ context.Context, network, addr string) (net.Conn, error) {
		socket, err := d.Dial(ctx, network, addr)
		if err == nil {
			context.AfterFunc(ctx, func() {
				if !works.Load() {
					dialer.Avoid(socket)
				}
				_ = socket.Close()
			})
		}
		return socket, err
	})
	if err != nil {
		return err
	}
	if _, err = c.sendOnce(ctx, c.request(http.MethodGet, namespace).Name(leaseName(probeKey)), nil); err != nil && !isMissingLease(err) {
		return err
	}
	works.Store(true)
	return nil
}

// connFromClient shares the transport of the user's client.
func connFromClient(client Client) (*conn, error) {
	theirs, _ := client.RESTClient().(*rest.RESTClient)
	if theirs == nil {
		return nil, fmt.Errorf("%w: the client is a fake or a wrapper; in tests use package memory", lock.ErrInvalid)
	}
	base := theirs.Get().URL()
	root, ok := strings.CutSuffix(path.Clean(base.Path), apiPath)
	if !ok {
		return nil, fmt.Errorf("%w: the client is not for coordination.k8s.io/v1: pass clientset.CoordinationV1()", lock.ErrInvalid)
	}
	base.Path, base.RawQuery = root, ""
	c := &conn{transport: http.DefaultTransport, mayHang: true, disconnect: func() {}, close: func() {}}
	if theirs.Client != nil && theirs.Client.Transport != nil {
		c.transport = theirs.Client.Transport
	}
	c.monitor = httpconn.New(connectionStatus, func() { utilnet.CloseIdleConnectionsFor(c.transport) })
	return c, c.init(base)
}

func (c *conn) init(base *url.URL) (err error) {
	scheme := runtime.NewScheme()
	if err := coordination.AddToScheme(scheme); err != nil {
		return err
	}
	c.client, err = rest.NewRESTClient(base, apiPath, rest.ClientContentConfig{
		AcceptContentTypes: runtime.ContentTypeProtobuf + "," + runtime.ContentTypeJSON,
		ContentType:        runtime.ContentTypeProtobuf,
		GroupVersion:       coordination.SchemeGroupVersion,
		Negotiator:         runtime.NewClientNegotiator(serializer.NewCodecFactory(scheme).WithoutConversion(), coordination.SchemeGroupVersion),
	}, nil, &http.Client{Transport: c})
	return err
}
