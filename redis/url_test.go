package redis

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/stores/redisconn"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/redis/internal/transport"
)

func TestURL(t *testing.T) {
	usual := Options{Prefix: "interlock:", ReplicaTimeout: time.Second}
	with := func(change func(*Options)) Options { o := usual; change(&o); return o }
	for url, want := range map[string]struct {
		transport.Address
		Options
	}{
		"redis://h": {transport.Address{Addrs: []string{"h:6379"}}, usual},
		"redis://u:p%40+%25@[::1]:7/3": {
			transport.Address{Addrs: []string{"[::1]:7"}, Access: redisconn.Access{User: "u", Password: "p@+%", DB: 3}}, usual,
		},
		"redis://:p@h:1?pool_size=1&eviction=allow&fencing=counter&prefix=a%20b": {
			transport.Address{Addrs: []string{"h:1"}, Access: redisconn.Access{Password: "p", PoolSize: 1}},
			with(func(o *Options) { o.AllowEviction, o.Counter, o.Prefix = true, true, "a b" }),
		},
		"redis://h1,h2:7,[::1]?replicas=2&replica_timeout=250ms": {
			transport.Address{Addrs: []string{"h1:6379", "h2:7", "[::1]:6379"}, Cluster: true},
			with(func(o *Options) { o.Replicas, o.ReplicaTimeout = 2, 250*time.Millisecond }),
		},
		"valkey://h?username=u&password=p&db=3&protocol=3&raw_keys=true": {
			transport.Address{Addrs: []string{"h:6379"}, Access: redisconn.Access{User: "u", Password: "p", DB: 3}},
			with(func(o *Options) { o.RawKeys, o.Prefix = true, "" }),
		},
		"redis://h1?addr=h2:7,h3:8&read_only=true&max_redirects=5": {transport.Address{Addrs: []string{"h1:6379", "h2:7", "h3:8"}, Cluster: true}, usual},
		"redis://su:sp@s1:7?master_name=main&addr=s2:7&password=p": {
			transport.Address{Addrs: []string{"s1:7", "s2:7"}, Master: "main", Access: redisconn.Access{Password: "p"}, SentinelUser: "su", SentinelPassword: "sp"}, usual,
		},
		"redis://h?cluster=true": {transport.Address{Addrs: []string{"h:6379"}, Cluster: true}, usual},
		"redis://u:p@s1,s2:7/2?sentinel=main&sentinel_user=su&sentinel_password=sp": {
			transport.Address{Addrs: []string{"s1:26379", "s2:7"}, Master: "main", Access: redisconn.Access{User: "u", Password: "p", DB: 2}, SentinelUser: "su", SentinelPassword: "sp"}, usual,
		},
	} {
		u, err := driver.ParseURL(url)
		must(t, err)
		a, o := parse(u)
		a.Plain = ""
		if err := u.Check(); err != nil || !reflect.DeepEqual(a, want.Address) || o != want.Options {
			t.Errorf("%s: %+v, %+v, %v", url, a, o, err)
		}
	}
}

func TestBadURL(t *testing.T) {
	dir := t.TempDir()
	notPEM := filepath.Join(dir, "not.pem")
	must(t, os.WriteFile(notPEM, []byte("S3CR3T"), 0o600))
	for url, says := range map[string]string{
		"redis://":                           "no host",
		"redis:///0":                         "no host",
		"redis://127.0.0.1:1?dial_timout=1s": "dial_timout",
		"redis://127.0.0.1:1?dial_timeout=S3CR3T":       "duration",
		"redis://127.0.0.1:1?max_redirects=S3CR3T":      "integer",
		"redis://127.0.0.1:1?protocol=4":                "protocol",
		"redis://127.0.0.1:1/1?db=2":                    "conflicts",
		"redis://:a@127.0.0.1:1?password=S3CR3T":        "conflicts",
		"redis://127.0.0.1:1?ssl=true":                  "rediss://",
		"valkey://127.0.0.1:1?skip_verify=true":         "valkeys://",
		"redis://127.0.0.1:1?addr=u:S3CR3T%40h":         "host:port",
		"redis://127.0.0.1:1?master_name=":              "either",
		"redis://127.0.0.1:1?replicas=1&read_timeout=1": "read_timeout",
		"redis:///no/such.sock":                         "unix:///path",
		"unix://no/such.sock":                           "absolute",
		"unix:///no/such.sock?cluster=true":             "socket",
		"redis://h/one":                                 "database number",
		"redis://h/-1":                                  "database number",
		"redis://h/01":                                  "database number",
		"redis://h/0/1":                                 "database number",
		"redis://h?tll=5s":                              `"tll"`,
		"redis://h?pool_size=0":                         "pool_size",
		"redis://h?pool_size=-1":                        "pool_size",
		"redis://h?fencing=yes":                         "none, counter",
		"redis://h?eviction=yes":                        "refuse, allow",
		"redis://h?replicas=-1":                         "replicas",
		"redis://h?replica_timeout=500":                 "unit",
		"redis://h?replica_timeout=0s":                  "replica_timeout",
		"redis://h?replica_timeout=1us":                 "ReplicaTimeout",
		"redis://h?replica_timeout=5s":                  "replica_timeout",
		"redis://h1,h2/1":                               "database 0",
		"redis://h/1?cluster=true":                      "database 0",
		"redis://h1,h2?cluster=false":                   "Sentinels",
		"redis://h?cluster=true&sentinel=m":             "exclusive",
		"redis://h?sentinel_password=S3CR3T":            "sentinel=NAME",
		"redis://S3CR3Tuser@h":                          "user without a password",
		"redis://h?ca=x":                                "rediss://",
		"rediss://h?ca=" + dir + "/none":                syscall.ENOENT.Error(),
		"rediss://h?ca=" + notPEM:                       "no certificate",
		"rediss://h?cert=x":                             "go together",
		"rediss://h?cert=" + notPEM + "&key=" + notPEM:  "PEM",
		"redis://h?prefix=a%7B%7Db":                     "braces",
		"redis://h?prefix=" + strings.Repeat("x", 129):  "prefix",
	} {
		_, err := expect.Open(t.Context(), url)
		if !errors.Is(err, lock.ErrInvalid) || !strings.Contains(err.Error(), says) || strings.Contains(err.Error(), "S3CR3T") {
			t.Errorf("%s: %v", url, err)
		}
	}
}

func FuzzURL(f *testing.F) {
	for _, s := range []string{"unix://:p@/s?db=1", "valkey://h?addr=b:1&master_name=m&max_idle_conns=9999999999&min_idle_conns=2&read_timeout=-1", "redis://u:p@h:1/0?prefix=x&fencing=counter", "rediss://h?ca=x&cert=y&key=z", "redis://a,b?sentinel=m&sentinel_password=q", "redis://h/9?cluster=true&replicas=3&replica_timeout=1s"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		u, err := driver.ParseURL(s)
		if err != nil || u.Scheme != "redis" && u.Scheme != "valkey" && u.Scheme != "unix" { // rediss reads files
			return
		}
		if withSecret, err := driver.ParseURL(s + "&password=S3CR3T"); err == nil && withSecret.Has("password") && !strings.Contains(s, "S3CR3T") {
			if parse(withSecret); strings.Contains(fmt.Sprint(withSecret.Check(), withSecret), "S3CR3T") {
				t.Errorf("%q shows the password", s)
			}
		}
		a, o := parse(u)
		a.Plain = ""
		if err := u.Check(); err != nil {
			if !errors.Is(err, lock.ErrInvalid) {
				t.Errorf("%v", err)
			}
			return
		}
		if len(a.Addrs) == 0 || o.check() != nil || a.DB < 0 || a.Cluster && a.DB != 0 {
			t.Errorf("%q was accepted: %+v, %+v", s, a, o)
		}
		canceled, cancel := context.WithCancel(t.Context())
		cancel() // so nothing is dialled
		if _, err := transport.Dial(canceled, &a, transport.Options{}); !errors.Is(err, context.Canceled) {
			t.Errorf("%q: got %v from a canceled Dial", s, err)
		}
	})
}

func TestBadArguments(t *testing.T) {
	ctx := t.Context()
	client := goredis.NewClient(&goredis.Options{Addr: "127.0.0.1:1", Dialer: func(context.Context, string, string) (net.Conn, error) {
		t.Error("dialled")
		return nil, errors.New("no")
	}})
	defer client.Close()
	var typedNil *goredis.ClusterClient
	ring := goredis.NewRing(&goredis.RingOptions{})
	defer ring.Close()
	for what, make := range map[string]func() (lock.Locker, error){
		"nil":            func() (lock.Locker, error) { return New(ctx, nil, Options{}) },
		"a typed nil":    func() (lock.Locker, error) { return New(ctx, typedNil, Options{}) },
		"a Ring":         func() (lock.Locker, error) { return New(ctx, ring, Options{}) },
		"a nil context":  func() (lock.Locker, error) { return New(nil, client, Options{}) }, //nolint:staticcheck // that is the point
		"replicas":       func() (lock.Locker, error) { return New(ctx, client, Options{Replicas: -2}) },
		"ReplicaTimeout": func() (lock.Locker, error) { return New(ctx, client, Options{ReplicaTimeout: 1}) },
		"prefix":         func() (lock.Locker, error) { return New(ctx, client, Options{Prefix: "{}"}) },
	} {
		l, err := make()
		if !errors.Is(err, lock.ErrInvalid) || l != nil {
			t.Errorf("%s: %v, %v", what, l, err)
		}
	}
}

// A message to a subscriber of a replica is not counted by the master.
func TestReaderOfReplicas(t *testing.T) {
	s := startServer(t)
	client := goredis.NewClusterClient(&goredis.ClusterOptions{
		RouteRandomly: true,
		ClusterSlots: func(context.Context) ([]goredis.ClusterSlot, error) {
			return []goredis.ClusterSlot{{Start: 0, End: redisconn.HashSlots - 1, Nodes: []goredis.ClusterNode{{Addr: s.Addr()}}}}, nil
		},
	})
	defer client.Close()
	if _, err := New(t.Context(), client, Options{}); !errors.Is(err, lock.ErrUnsupported) || !strings.Contains(err.Error(), "ReadOnly") {
		t.Errorf("%v", err)
	}
}

func TestNewRefusesOptionsAfterwards(t *testing.T) {
	s := startServer(t)
	if l, err := New(t.Context(), s.admin(), Options{}, lock.TTL(time.Millisecond)); !errors.Is(err, lock.ErrInvalid) || l != nil {
		t.Errorf("%v, %v", l, err)
	}
	l, err := New(t.Context(), s.admin(), Options{Counter: true}, lock.WithToken())
	must(t, err)
	h, err := l.TryAcquire(t.Context(), "n")
	must(t, err)
	if token, ok := h.Token(); !ok || token <= 0 {
		t.Errorf("token %d", token)
	}
	must(t, l.Close())
}

func TestTLS(t *testing.T) {
	r := testserver.NeedRedis(t, testserver.RedisOptions{TLS: true})
	c := r.Certs()
	lifeCycle(t, r.URL()+"?ca="+c.CA+"&cert="+c.Cert+"&key="+c.Key, true)
	openStore(t, "valkeys://"+r.Addr()+"?skip_verify=true&cert="+c.Cert+"&key="+c.Key)
	for url, want := range map[string]error{
		r.URL(): lock.ErrRefused, // the certificate
		strings.Replace(r.URL(), "rediss", "redis", 1): lock.ErrUnavailable,
	} {
		_, err := lock.Open(t.Context(), url)
		if !errors.Is(err, want) {
			t.Errorf("%s: %v", url, err)
		} else {
			t.Log(err)
		}
	}
}

// Somebody will renew a certificate that has expired, and waiters go on then.
func TestExpiredCertificate(t *testing.T) {
	r := testserver.NeedRedis(t, testserver.RedisOptions{TLS: true})
	config, err := r.Certs().Client()
	must(t, err)
	var years atomic.Int64
	config.Time = func() time.Time { return time.Now().AddDate(int(years.Load()), 0, 0) }
	client := goredis.NewClient(&goredis.Options{Addr: r.Addr(), TLSConfig: config})
	t.Cleanup(func() { client.Close() })
	l, err := New(t.Context(), client, Options{})
	must(t, err)
	t.Cleanup(func() { l.Close() })
	must(t, client.ClientKillByFilter(t.Context(), "type", "normal", "skipme", "yes").Err())
	time.Sleep(10 * time.Millisecond) // so that the connection is checked before it is used
	years.Store(200)
	if _, err := l.TryAcquire(t.Context(), "n"); !errors.Is(err, lock.ErrUnavailable) || !strings.Contains(err.Error(), "expired") {
		t.Errorf("%v, want %v that says why", err, lock.ErrUnavailable)
	}
	years.Store(0)
	h, err := l.Acquire(expect.Context(t), "n")
	must(t, err)
	must(t, h.Release(t.Context()))
}

// A server that takes connections and says nothing.
func TestOpenObeysCtx(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	defer l.Close()
	client := goredis.NewClient(&goredis.Options{Addr: l.Addr().String()})
	defer client.Close()
	for what, open := range map[string]func(context.Context) error{
		"redis": func(ctx context.Context) error {
			_, err := expect.Open(ctx, "redis://"+l.Addr().String())
			return err
		},
		"rediss": func(ctx context.Context) error {
			_, err := expect.Open(ctx, "rediss://"+l.Addr().String())
			return err
		},
		"client": func(ctx context.Context) error { _, err := New(ctx, client, Options{}); return err },
	} {
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(50*time.Millisecond, cancel)
		began := time.Now()
		err := open(ctx)
		if !errors.Is(err, lock.ErrUnavailable) || !errors.Is(err, context.Canceled) || time.Since(began) > 2*time.Second {
			t.Errorf("%s: %v after %v", what, err, time.Since(began))
		}
		cancel()
	}
}

func TestKeyPastedForItsFileIsNotShown(t *testing.T) {
	const secret = "MIIEvQIBADANBgkq-S3CR3T"
	empty := filepath.Join(t.TempDir(), "empty.pem")
	must(t, os.WriteFile(empty, nil, 0o600))
	for _, query := range []string{
		"ca=" + secret, "cert=" + secret + "&key=" + secret, "cert=" + empty + "&key=" + secret,
		"ca=-----BEGIN%20PRIVATE%20KEY-----%0A" + secret,
	} {
		_, err := lock.Open(t.Context(), "rediss://127.0.0.1:1/?"+query)
		if !errors.Is(err, lock.ErrInvalid) || strings.Contains(err.Error(), secret) {
			t.Errorf("%.10s…: %v, want ErrInvalid without the value", query, err)
		}
	}
}

func TestClientParametersKeepSafetySettings(t *testing.T) {
	u, err := driver.ParseURL("redis://h?max_retries=5&read_timeout=-1&write_timeout=7&context_timeout_enabled=false" +
		"&route_randomly=true&read_only=true&replica_only=true&pipeline_pool_size=9&max_active_conns=3&conn_max_idle_time=-1")
	must(t, err)
	a, _ := parse(u)
	must(t, u.Check())
	o := a.ClientOptions()
	if o.MaxRetries != -1 || o.ReadTimeout != transport.IOTimeout || o.WriteTimeout != 7*time.Second || !o.ContextTimeoutEnabled ||
		o.RouteRandomly || o.ReadOnly || o.PipelinePoolSize != -1 || o.PoolSize != 3 || o.ConnMaxIdleTime != -1 {
		t.Errorf("%+v", o)
	}
}

func TestClientURLs(t *testing.T) {
	srv := startServer(t, "--user", "u", "on", ">pw", "~*", "&*", "+@all")
	openStore(t, "valkey://"+srv.Addr()+"?username=u&password=pw&db=3&client_name=shop&dial_timeout=5&protocol=3").lock(t, "n")
	if list := srv.admin().ClientList(t.Context()).Val(); !regexp.MustCompile(`name=shop .* db=3 .* user=u\b`).MatchString(list) {
		t.Error(list)
	}

	dir, err := os.MkdirTemp("", "redis") // the path of t.TempDir may be too long for a socket
	must(t, err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	socket := startProxy(t, "unix", filepath.Join(dir, "s"), forwardTo(t, srv))
	openStore(t, "unix://"+socket+"?"+noChecks).lock(t, "n")
	if err := openStore(t, "redis://"+strings.ReplaceAll(socket, "/", "%2F")+"/0?"+noChecks).claim("n").Take(t.Context()); !errors.Is(err, expect.ErrHeld) {
		t.Errorf("the other spelling of the socket: %v", err)
	}
}
