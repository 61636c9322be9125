package torture

import (
	"cmp"
	"net"
	neturl "net/url"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
)

// ports has the default ports of the schemes whose servers can be reached through a proxy.
// Schemes with TLS cannot: the certificates do not have the proxy's name.
var ports = map[string]string{
	"redis": "6379", "valkey": "6379", "redlock": "6379", "etcd": "2379", "zookeeper": "2181", "zk": "2181",
	"postgres": "5432", "postgresql": "5432", "mysql": "3306", "mariadb": "3306",
	"postgres+table": "5432", "postgresql+table": "5432", "mysql+table": "3306", "mariadb+table": "3306", "mongodb": "27017",
}

const (
	noSocketProxy = "cannot proxy a Unix socket"
	noTLSProxy    = "cannot proxy TLS"
)

// address is a URL whose servers can be replaced by proxies.
type address struct {
	before, after string   // the parts of the URL before and after the servers
	servers       []string // as host:port; none if proxies cannot be used
	logins        []string // by server, with the '@'; empty for the first, and if that one's applies to all
	why           string   // why they cannot
}

func addressOf(url string) address {
	url = driver.TrimURL(url)
	u, err := driver.ParseURL(url)
	if err != nil {
		return address{before: url}
	}
	switch u.Scheme {
	case "unix":
		return address{before: url, why: noSocketProxy}
	case "kubernetes":
		return kubernetesAddress(url)
	case "s3":
		return s3Address(url, u)
	case "mongodb+srv":
		return address{before: url, why: "cannot proxy the servers of an SRV record"}
	}
	if ports[u.Scheme] == "" && ports[strings.TrimSuffix(u.Scheme, "s")] == "" && u.Scheme != "mysqls+table" {
		return address{before: url} // a store without servers, or an unknown one
	}
	if why := whyNoProxy(u); why != "" {
		return address{before: url, why: why}
	}
	// A valid URL has '@' only before the hosts, and '/' or '?' only after them.
	start := max(len(u.Scheme+"://"), strings.IndexByte(url, '@')+1)
	end := start + strings.IndexAny(url[start:]+"/", "/?")
	a := address{before: url[:start], after: url[end:], servers: u.Addrs(ports[u.Scheme])}
	for server := range strings.SplitSeq(url[start:end], ",") {
		a.logins = append(a.logins, server[:strings.IndexByte(server, '@')+1])
	}
	return a
}

// localAPIServer matches an address whose certificate also fits a proxy.
var localAPIServer = regexp.MustCompile(`^(.*[?&]server=https://)(127\.0\.0\.1:\d+)(&.*)?$`)

func kubernetesAddress(url string) address {
	m := localAPIServer.FindStringSubmatch(url)
	if m == nil {
		return address{before: url, why: "proxies need the API server's address as server=https://127.0.0.1:port"}
	}
	return address{before: m[1], servers: []string{m[2]}, after: m[3]}
}

var endpointParameter = regexp.MustCompile(`^(.*[?&]endpoint=)[^&]*(.*)$`)

func s3Address(url string, u *driver.URL) address {
	m := endpointParameter.FindStringSubmatch(url)
	endpoint, err := neturl.Parse(u.Str("endpoint", ""))
	if m == nil || err != nil || endpoint.Scheme != "http" || !u.Bool("path_style", true) {
		return address{before: url, why: "proxies need the server's address as endpoint=http://host:port, with the bucket in the path"}
	}
	server := net.JoinHostPort(endpoint.Hostname(), cmp.Or(endpoint.Port(), "80"))
	return address{before: m[1] + "http://", servers: []string{server}, after: neturl.QueryEscape(endpoint.Path) + m[2]}
}

// whyNoMongoDBProxy is whyNoProxy for MongoDB, whose options may be written in any case.
func whyNoMongoDBProxy(u *driver.URL) string {
	var set, direct bool
	for _, name := range u.Unread() {
		value := strings.ToLower(u.Str(name, ""))
		switch name := strings.ToLower(name); {
		case (name == "ssl" || strings.HasPrefix(name, "tls")) && value != "false":
			return noTLSProxy
		case name == "replicaset":
			set = true
		case name == "directconnection" && value == "true", name == "connect" && value == "direct":
			direct = true
		}
	}
	if len(u.Hosts) > 1 || set && !direct {
		return "a replica set directs clients past a proxy, unless the URL has one host and directConnection=true"
	}
	return ""
}

// whyNoProxy returns why proxies cannot replace the hosts of u, or "" if they can.
func whyNoProxy(u *driver.URL) string {
	redis, postgres := u.Scheme == "redis" || u.Scheme == "valkey", strings.HasPrefix(u.Scheme, "postgres")
	defaultPort := slices.ContainsFunc(u.Addrs(""), func(addr string) bool { return strings.HasSuffix(addr, ":") })
	switch {
	case ports[u.Scheme] == "":
		return noTLSProxy
	case u.Scheme == "mongodb" && len(u.Hosts) > 0 && u.Socket() == "":
		return whyNoMongoDBProxy(u)
	case verifiesHost(u, postgres):
		return "cannot proxy TLS that verifies the host name"
	case u.Socket() != "":
		return noSocketProxy
	case namesHostInLogin(u):
		return "cannot proxy a Kerberos login, unless server_principal has no _HOST"
	case redis && (len(u.Hosts) > 1 || slices.ContainsFunc([]string{"sentinel", "master_name", "master_set", "sentinelMasterId"}, u.Has) || u.Bool("cluster", false)):
		return "Cluster and Sentinel redirect clients past a proxy"
	case len(u.Hosts) == 0, slices.ContainsFunc([]string{"host", "hostaddr", "port", "addr", "socket", "socketPath", "unix_socket", "unix_sock"}, u.Has),
		postgres && defaultPort && u.Str("service", os.Getenv("PGSERVICE"))+os.Getenv("PGPORT") != "":
		return "proxies need the address as scheme://host:port"
	}
	return ""
}

// namesHostInLogin reports whether ZooKeeper's Kerberos login would take a proxy for the server.
func namesHostInLogin(u *driver.URL) bool {
	mechanism := strings.ToLower(cmp.Or(u.Str("sasl", ""), u.Str("sasl_mechanism", "")))
	return (mechanism == "gssapi" || mechanism == "kerberos") && strings.Contains(u.Str("server_principal", "_HOST"), "_HOST")
}

// verifiesHost reports whether the settings of Postgres or MySQL check the certificate's name.
func verifiesHost(u *driver.URL, postgres bool) bool {
	mode := cmp.Or(u.Str("sslmode", ""), u.Str("sslMode", ""), u.Str("ssl-mode", ""), u.Str("ssl_mode", ""))
	if postgres {
		if u.Str("sslrootcert", os.Getenv("PGSSLROOTCERT")) == "system" {
			return true
		}
		mode = cmp.Or(mode, os.Getenv("PGSSLMODE"))
	}
	mode = strings.ToLower(mode)
	tls, _ := strconv.ParseBool(u.Str("tls", u.Str("ssl", "")))
	return tls || strings.HasSuffix(mode, "full") || strings.HasSuffix(mode, "identity")
}

// through starts a proxy for each server, and returns the URL with the proxies.
func (a address) through() (url string, proxies []*faultproxy.Proxy, err error) {
	var addrs []string
	for _, server := range a.servers {
		p, err := faultproxy.New(server)
		if err != nil {
			for _, p := range proxies {
				p.Close()
			}
			return "", nil, err
		}
		proxies, addrs = append(proxies, p), append(addrs, p.Addr())
	}
	for i, login := range a.logins {
		addrs[i] = login + addrs[i]
	}
	return a.before + strings.Join(addrs, ",") + a.after, proxies, nil
}
