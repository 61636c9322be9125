// Package pgurl translates a postgres:// URL into a pgx configuration.
//
// pgx parses the values. This package decides which names reach it, because pgx sends any
// name it does not know to the server, where a typo would fail only after a dial.
package pgurl

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"regexp"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/urltypo"
	"github.com/interlock-go/lock/internal/storekit/errclass"
	"github.com/interlock-go/lock/internal/storekit/urltls"
)

// Settings are the connection settings of a URL.
type Settings struct {
	keywords       map[string]string // for pgx
	password       string
	role, schema   string              // for the lock table
	hostAddrs      map[string][]string // libpq's hostaddr, by host
	minTLS, maxTLS uint16
}

// Read reads the address and the connection parameters of u, and leaves unknown parameters
// unread. The caller must call u.Check before it uses the result.
func Read(u *driver.URL) *Settings {
	s := &Settings{keywords: make(map[string]string)}
	spelled := spellings.Read(u)
	s.password, _ = u.Password()
	if u.Has("password") {
		s.password = cmp.Or(u.Secret("password"), s.password)
	}
	s.set("sslpassword", u.Secret("sslpassword"))
	s.set("user", cmp.Or(spelled.Value("user"), u.User))
	s.set("dbname", cmp.Or(optional(u, "dbname"), u.Path))
	if database := optional(u, "database"); database != "" && u.Has("dbname") {
		u.Mistake(`parameters "database" and "dbname" conflict: use only dbname`)
	} else {
		s.set("dbname", database)
	}
	s.readParameters(u, spelled)
	s.readAddress(u)
	s.readTLS(u)
	return s
}

// optional reads a parameter without adding it to those that an error suggests.
func optional(u *driver.URL, name string) string {
	if !u.Has(name) {
		return ""
	}
	return u.Str(name, "")
}

// set ignores an empty value, so that the environment and the service file still apply.
func (s *Settings) set(keyword, value string) {
	if value != "" {
		s.keywords[keyword] = value
	}
}

// socketPort matches the port at the end of a socket's directory or file name.
var socketPort = regexp.MustCompile(`^(/[^,]*)(?::|/\.s\.PGSQL\.)(\d+)$`)

// readAddress follows libpq: a parameter overrides the same part before the '?'.
func (s *Settings) readAddress(u *driver.URL) {
	var hosts, ports []string
	for _, addr := range u.Addrs("5432") {
		host, port, _ := net.SplitHostPort(addr) // Addrs has joined them
		hosts = append(hosts, host)
		ports = append(ports, port)
	}
	addrs := optional(u, "hostaddr")
	port := strings.Join(ports, ",")
	host := cmp.Or(optional(u, "host"), optional(u, "unix_sock"), u.Socket(), strings.Join(hosts, ","), addrs)
	if m := socketPort.FindStringSubmatch(host); m != nil {
		host, port = m[1], m[2]
	}
	s.set("host", host)
	s.set("port", cmp.Or(optional(u, "port"), port))
	if host == "" && s.keywords["service"] == "" && s.keywords["dbname"] == "" {
		u.Mistake("no host or database (as in %s://localhost:5432/database)", u.Scheme)
	}
	hosts = strings.Split(host, ",")
	for _, h := range hosts {
		if network, _ := pgconn.NetworkAddress(h, 0); network == "tcp" && (strings.Count(h, ":") == 1 || strings.ContainsAny(h, "@/")) {
			u.Mistake(`parameter "host" must have host names or absolute socket directories (as in host=h1,h2&port=5432,5433)`)
		}
	}
	if len(hosts) > 1 && s.keywords["target_session_attrs"] == "" {
		s.set("target_session_attrs", "primary")
	}
	if addrs == "" {
		return
	}
	s.hostAddrs = make(map[string][]string)
	ips := strings.Split(addrs, ",")
	for i, ip := range ips {
		if _, err := netip.ParseAddr(ip); err != nil || len(ips) != len(hosts) || strings.HasPrefix(hosts[i], "/") {
			u.Mistake(`parameter "hostaddr" must have one IP address for each host name`)
			return
		}
		s.hostAddrs[hosts[i]] = append(s.hostAddrs[hosts[i]], ip)
	}
}

// errNoDatabase keeps two logins from locking in two databases.
var errNoDatabase = errors.New("no database, so the server would choose one by the user's name, and each database has its own locks: " +
	"add it, as in host:5432/shop; " + urltypo.KeepLocks("add the user's name as the database"))

// Config returns the configuration for one connection. It reads the certificate and password
// files each time, since they may be rotated. Errors contain no secret.
func (s *Settings) Config() (*pgconn.Config, error) {
	keywords := maps.Clone(s.keywords)
	for _, name := range []string{"sslrootcert", "passfile"} {
		if s.path(name) != "" {
			keywords[name] = "" // read here instead, with a size limit and without a BOM
		}
	}
	var pairs []tls.Certificate
	if pair, err := urltls.LoadKeyPair(s.path("sslcert"), s.path("sslkey")); err == nil { // else pgx decrypts the key, or fails
		pairs = append(pairs, pair)
		keywords["sslcert"] = ""
		keywords["sslkey"] = ""
	}
	config, err := s.parse(keywords)
	if err == nil && s.path("sslrootcert") != "" && requiresUnverifiedTLS(config) {
		keywords["sslmode"] = "verify-ca" // what sslmode=require means beside a CA file
		config, err = s.parse(keywords)
	}
	if err == nil {
		err = s.configureTLS(config, pairs)
	}
	if err != nil {
		return nil, err
	}
	if config.Database == "" {
		return nil, errNoDatabase
	}
	if config.Password = cmp.Or(s.password, config.Password); config.Password == "" {
		config.Password, _ = s.lookUpPassword(config) // see PassfileError
	}
	if s.hostAddrs != nil {
		config.LookupFunc = func(_ context.Context, host string) ([]string, error) { return s.hostAddrs[host], nil }
	}
	return config, nil
}

var escaper = strings.NewReplacer(`\`, `\\`, `'`, `\'`)

func (s *Settings) parse(keywords map[string]string) (_ *pgconn.Config, err error) {
	defer errclass.RecoverFIPS(&err, "decrypt the file of sslkey")
	fatal, fileErr := s.checkFiles()
	if fatal {
		return nil, fileErr
	}
	var dsn strings.Builder
	for name, value := range keywords {
		fmt.Fprintf(&dsn, "%s='%s' ", name, escaper.Replace(value))
	}
	config, err := pgxpool.ParseConfig(dsn.String())
	if err == nil {
		return &config.ConnConfig.Config, nil
	}
	if fileErr != nil {
		return nil, fileErr
	}
	if parseErr, ok := errors.AsType[*pgconn.ParseConfigError](err); ok {
		parseErr.ConnString = "" // it has secrets
	}
	message := strings.TrimPrefix(err.Error(), "cannot parse ``: ")
	if strings.HasPrefix(message, "invalid connect_timeout") {
		message = "invalid connect_timeout: write whole seconds without a unit, as in connect_timeout=10"
	}
	if keywords["sslcert"] != "" && keywords["sslkey"] == "" {
		message += "; a CA file, which Prisma calls sslcert, goes in sslrootcert"
	}
	return nil, errors.New(message)
}
