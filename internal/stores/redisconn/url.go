package redisconn

import (
	"cmp"
	"context"
	"crypto/tls"
	"net"
	"net/url"
	"strconv"
	"strings"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/storekit/dialer"
	"github.com/interlock-go/lock/internal/storekit/urlparam"
	"github.com/interlock-go/lock/internal/storekit/urltls"
)

const maxPoolSize = 10_000

// Access is what a URL says about how to connect to its servers.
type Access struct {
	User, Password string
	ownLogins      map[int]credentials // of the hosts whose login is not the first one's
	DB, PoolSize   int
	TLS            *tls.Config     // nil without TLS
	hosts          []string        // of the URL, with TLS
	Plain          string          // the scheme without TLS
	Unix           bool            // the address is the path of a Unix socket
	tuning         goredis.Options // as parsed by go-redis; Options picks the safe fields
	dialer         *dialer.Dialer  // see OpenDialer
}

type credentials struct{ user, password string }

// Login returns the user and password for the URL's host i.
func (a *Access) Login(i int) (user, password string) {
	if l, ok := a.ownLogins[i]; ok {
		return l.user, l.password
	}
	return a.User, a.Password
}

// ParseAccess reads the URL's user and path, the parameters ca, cert and key, and those of
// other clients but addr and master_name. secure is the scheme with TLS.
func ParseAccess(u *driver.URL, secure string) Access {
	s := spellings.Read(u)
	for _, name := range []string{"ssl", "tls"} { // beside the scheme with TLS, any value but false will do
		if u.Scheme == secure && u.Has(name) && strings.EqualFold(u.Str(name, ""), "false") {
			u.Mistake("parameter %q conflicts with the scheme: use %s:// without TLS", name, strings.TrimSuffix(secure, "s"))
		}
	}
	a := Access{PoolSize: u.Int("pool_size", 0, 1, maxPoolSize), TLS: urltls.Config(u, secure), Plain: strings.TrimSuffix(secure, "s")}
	a.parseCredentials(u, s)
	if u.Path != "" {
		db, err := strconv.ParseUint(u.Path, 10, 31)
		if err != nil || u.Path != strconv.FormatUint(db, 10) {
			u.Mistake("path must be a database number, as in /0; a Unix socket is written unix:///path")
		}
		a.DB = int(db) // 31 bits
	}
	a.parseClientParams(u, s)
	a.tuning.ClientName = s.Value("client_name")
	foreignTuning.Read(u)
	if a.TLS != nil {
		for _, addr := range u.Addrs("0") {
			host, _, _ := net.SplitHostPort(addr)
			a.hosts = append(a.hosts, host)
		}
	}
	a.configureVerification(u, s)
	return a
}

// parseCredentials reads the servers' logins.
func (a *Access) parseCredentials(u *driver.URL, s urlparam.Settings) {
	first := readLogin(u, s, 0)
	a.User, a.Password = first.user, first.password
	for i := 1; i < len(u.Hosts); i++ {
		if l := readLogin(u, s, i); l != first {
			if a.ownLogins == nil {
				a.ownLogins = make(map[int]credentials)
			}
			a.ownLogins[i] = l
		}
	}
}

// readLogin reads the login for host i. With master_name, go-redis takes the part before the @ for
// the Sentinels'.
func readLogin(u *driver.URL, s urlparam.Settings, i int) (l credentials) {
	if !u.Has("master_name") {
		l.user, l.password = u.Login(i)
	}
	if s.Has("username") || s.Has("password") {
		l.user = Merge(u, s.Name("username"), l.user)
		l.password = Merge(u, s.Name("password"), l.password)
	}
	if l == (credentials{user: "default"}) { // a template whose password is empty, for a server that has none
		return credentials{}
	}
	if l.user != "" && l.password == "" {
		u.Mistake("user without a password: write %s://user:password@host, or :password@host for the default user", u.Scheme)
	}
	return l
}

// Merge returns a credential that the URL has before the @, or as a parameter.
func Merge(u *driver.URL, param, userinfo string) string {
	value := u.Secret(param)
	if value != "" && userinfo != "" && value != userinfo {
		u.Mistake("parameter %q conflicts with the credentials before the @: remove one", param)
	}
	return cmp.Or(value, userinfo)
}

// parseClientParams hands go-redis the parameters that it knows. Others stay unread for u.Check.
func (a *Access) parseClientParams(u *driver.URL, s urlparam.Settings) {
	if u.Has("protocol") {
		u.Choice("protocol", "2", "2", "3", "resp2", "resp3")
	}
	if s.Has("db") {
		db := u.Int(s.Name("db"), a.DB, 0, 1<<31-1)
		if u.Path != "" && db != a.DB {
			u.Mistake("parameter %q conflicts with the database in the path: remove one", s.Name("db"))
		}
		a.DB = db
	}
	const base = "rediss://?"
	query := url.Values{}
	for _, name := range u.Unread() {
		if name == "master_name" || !clientAccepts(base+name+"=") {
			continue
		}
		value := u.Str(name, "")
		param := base + name + "=" + url.QueryEscape(value)
		if _, err := goredis.ParseURL(param); err == nil {
			query.Set(name, value)
		} else if !clientAccepts(param) { // go-redis' error would show the value
			u.Mistake("parameter %q has an invalid value: go-redis expects %s", name, expectedValue(base+name+"="))
		}
	}
	if len(query) == 0 {
		return
	}
	o, err := goredis.ParseURL(base + query.Encode())
	if err != nil { // each value is valid, so the error has only names
		u.Mistake("two parameters set the same option: %w", err)
		return
	}
	a.tuning = *o
	if o.MaxActiveConns > 0 { // wait for a connection, where go-redis would fail a renewal
		a.PoolSize = min(cmp.Or(a.PoolSize, maxPoolSize), o.MaxActiveConns)
	}
}

// clientAccepts reports whether go-redis parses rawURL for a server, a Cluster or Sentinels.
func clientAccepts(rawURL string) bool {
	_, single := goredis.ParseURL(rawURL)
	_, cluster := goredis.ParseClusterURL(rawURL)
	_, failover := goredis.ParseFailoverURL(rawURL)
	return single == nil || cluster == nil || failover == nil
}

// expectedValue describes what may follow rawURL, which ends with a parameter's equals sign.
func expectedValue(rawURL string) string {
	switch {
	case clientAccepts(rawURL + "5s"):
		return "a duration such as 5s"
	case clientAccepts(rawURL + "true"):
		return "true or false"
	}
	return "an integer"
}

// Options returns the options of a client that sends each request once and obeys deadlines.
// dial is the default timeout for a new connection, without its DNS look-up, and io that for a reply.
// Call OpenDialer before such a client connects.
func (a *Access) Options(dial, io time.Duration) goredis.UniversalOptions {
	t := &a.tuning
	dial = cmp.Or(max(t.DialTimeout, 0), dial) // a URL cannot disable a timeout
	read := cmp.Or(max(t.ReadTimeout, 0), io)
	return goredis.UniversalOptions{
		ClientName: t.ClientName, PoolFIFO: t.PoolFIFO, PoolTimeout: max(t.PoolTimeout, 0), MaxIdleConns: min(max(t.MaxIdleConns, 0), maxPoolSize),
		ConnMaxIdleTime: t.ConnMaxIdleTime,
		ConnMaxLifetime: max(t.ConnMaxLifetime, 0), ConnMaxLifetimeJitter: max(t.ConnMaxLifetimeJitter, 0),
		DB: a.DB, Username: a.User, Password: a.Password, PoolSize: a.PoolSize,
		Dialer: func(ctx context.Context, network, addr string) (net.Conn, error) {
			return checked(a.dial(ctx, network, addr, dial))
		},
		DialTimeout:      dialer.CallbackTimeout + dial,
		PipelinePoolSize: -1, // a second pool would exceed PoolSize
		DialerRetries:    1,
		ReadTimeout:      read,
		WriteTimeout:     cmp.Or(max(t.WriteTimeout, 0), read),
		MaxRetries:       -1,
		// We do not need RESP 3, with which go-redis looks for pushed messages before
		// each request.
		Protocol:                 2,
		ContextTimeoutEnabled:    true,
		DisableIdentity:          true,
		MaintNotificationsConfig: &maintnotifications.Config{Mode: maintnotifications.ModeDisabled},
	}
}

// WantsCounter reads the parameter fencing, which a config entry has as a key with other values.
func WantsCounter(u *driver.URL) bool {
	var level driver.Fencing
	if level.UnmarshalText([]byte(u.Str("fencing", ""))) == nil && level != driver.FencingNone {
		u.Mistake(`parameter "fencing" must be none or counter: write fencing=counter in the URL, or "fencing: volatile" as a key of a config entry for correctness`)
	}
	return u.Choice("fencing", "none", "none", "counter") == "counter"
}
