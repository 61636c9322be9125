package mongodb

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/storekit/errclass"
	"github.com/interlock-go/lock/internal/storekit/urlparam"
	"github.com/interlock-go/lock/internal/storekit/urltls"
)

func init() { driver.Register(open, "mongodb", "mongodb+srv") }

const defaultDatabase = "interlock"

// settings are what a URL says.
type settings struct {
	Options
	database string
	address  url.URL     // for the driver, without a scheme and a query
	query    []string    // name=value
	files    *tls.Config // nil if the URL names no CA and no certificate
	anyHost  bool        // the certificate may have another name

	srvMaxHosts int
	srvService  string
	srvSuffix   *string
}

func open(ctx context.Context, u *driver.URL) (driver.Store, error) {
	s, err := readURL(u)
	if err != nil {
		return nil, err
	}
	o, err := s.clientOptions(u.Scheme)
	if err != nil {
		return nil, err
	}
	urltls.LoadSystemCAs(ctx, o.TLSConfig)
	c, err := connect(o)
	if err != nil {
		return nil, err
	}
	return newStore(ctx, c, s.database, s.Options)
}

// pass gives the driver an option.
func (s *settings) pass(name, value string) {
	s.query = append(s.query, name+"="+url.QueryEscape(value))
}

func readURL(u *driver.URL) (*settings, error) {
	s := &settings{Options: Options{Collection: u.Str("collection", ""), Prefix: u.Str("prefix", "")}, database: u.Path}
	if s.database == "" || s.database == "admin" { // which only says where the user logs in
		s.database = defaultDatabase
	}
	s.address = url.URL{Host: cmp.Or(u.Socket(), strings.ReplaceAll(strings.Join(u.Hosts, ","), "%25", "%")), Path: "/" + u.Path}
	if password, ok := u.Password(); ok {
		s.address.User = url.UserPassword(u.User, password)
	} else if u.User != "" {
		s.address.User = url.User(u.User)
	}
	spelled := spellings.Read(u)
	switch srv := u.Scheme != "mongodb"; {
	case srv && (len(u.Hosts) != 1 || strings.Contains(u.Hosts[0], ":")):
		u.Mistake("mongodb+srv:// takes one DNS name, without a port")
	case srv && spelled.On("directConnection"):
		u.Mistake("directConnection does not work with mongodb+srv://")
	case srv:
		dns := srvSpellings.Read(u)
		s.srvMaxHosts, s.srvService = u.Int(dns.Name("srvMaxHosts"), 0, 0, 1000), u.Str(dns.Name("srvServiceName"), "mongodb")
		if name := dns.Name(srvSuffixOption); u.Has(name) {
			s.srvSuffix = new(u.Str(name, ""))
		}
	case s.address.Host == "":
		u.Mistake("no host (as in mongodb://localhost:27017/database)")
	case u.Socket() != "" && !strings.HasSuffix(u.Socket(), ".sock"):
		u.Mistake("the name of a Unix socket must end in .sock")
	}
	for _, name := range passedOptions {
		u.Str(name, "") // so that u.Check suggests it
		value := spelled.Value(name)
		if negotiated := name == "authMechanism" && strings.EqualFold(value, "DEFAULT"); spelled.Has(name) && !negotiated {
			s.pass(name, value)
		}
	}
	s.readTLS(u, spelled)
	s.readVerification(u, spelled)
	return s, cmp.Or(u.Check(), s.check(s.database))
}

// readTLS leaves only an encrypted key to the driver, which would not notice a renewed certificate.
func (s *settings) readTLS(u *driver.URL, spelled urlparam.Settings) {
	ca, cert, key := spelled.Name("tlsCAFile"), spelled.Name("tlsCertificateFile"), spelled.Name("tlsPrivateKeyFile")
	switch both := spelled.Name("tlsCertificateKeyFile"); {
	case spelled.Has("tlsCertificateKeyFilePassword"):
		if err := urltls.CheckKeyFile(u.Str(both, "")); err != nil {
			u.Mistake("parameter %q: %w", both, err)
		}
		s.pass("tlsCertificateKeyFile", u.Str(both, ""))
		s.pass("tlsCertificateKeyFilePassword", spelled.Value("tlsCertificateKeyFilePassword"))
	case u.Has(both) && (u.Has(cert) || u.Has(key)):
		u.Mistake("parameter %q conflicts with %s and %s: give only one certificate", both, cert, key)
	case u.Has(both):
		cert, key = both, both
	}
	if files := urltls.Files(u, ca, cert, key); u.Has(ca) || u.Has(cert) {
		s.files, s.query = files, append(s.query, "tls=true")
	}
}

// readVerification reads which checks of the server's certificate are off. The driver knows only
// tlsInsecure, which turns off all.
func (s *settings) readVerification(u *driver.URL, spelled urlparam.Settings) {
	const all, chain, host = "tlsInsecure", "tlsAllowInvalidCertificates", "tlsAllowInvalidHostnames"
	decisive := all
	if spelled.Has(chain) {
		decisive = chain
	}
	if spelled.On(decisive) {
		s.pass(all, "true")
	}
	s.anyHost = spelled.On(host) && !spelled.On(decisive)
	conflicts := [][2]string{
		{chain, all}, {host, all}, {decisive, host},
		{host, "tlsDisableOCSPEndpointCheck"}, {host, "tlsDisableCertificateRevocationCheck"}, // the driver does OCSP only after its own check
	}
	for _, c := range conflicts {
		if spelled.On(c[0]) && spelled.Off(c[1]) {
			u.Mistake("parameter %q turns off a check that %q asks for: give only one", spelled.Name(c[0]), spelled.Name(c[1]))
		}
	}
	stated := spelled.Has("tls") || u.Scheme != "mongodb" || s.files != nil || spelled.Has("tlsCertificateKeyFile")
	checks := []string{all, chain, host, "tlsDisableOCSPEndpointCheck", "tlsDisableCertificateRevocationCheck"}
	if !stated && slices.ContainsFunc(checks, spelled.Has) { // as in the drivers for PHP and Python, but not in Go's
		s.pass("tls", "true")
	}
}

func (s *settings) parse(scheme string, query []string) *options.ClientOptions {
	address := strings.ReplaceAll(s.address.String(), "+", "%2B") // which the driver would take for a space
	return options.Client().ApplyURI(scheme + ":" + address + "?" + strings.Join(query, "&"))
}

// clientOptions first parses the URL without DNS, to tell a mistake from a problem with the
// records. It finds the option at fault itself, since the driver does not name one in a conflict.
func (s *settings) clientOptions(scheme string) (_ *options.ClientOptions, err error) {
	defer func() {
		if errclass.IsForbiddenByFIPS(err) {
			err = fmt.Errorf("%w: URL: %w", lock.ErrInvalid, err)
		}
	}()
	defer errclass.RecoverFIPS(&err, "decrypt the key in tlsCertificateKeyFile")
	o := s.parse("mongodb", s.query)
	if o.Validate() != nil {
		for i, option := range s.query {
			if name, _, _ := strings.Cut(option, "="); s.parse("mongodb", slices.Delete(slices.Clone(s.query), i, i+1)).Validate() == nil {
				return nil, fmt.Errorf("%w: URL: parameter %q has an invalid value, or does not fit the hosts, the login or another parameter", lock.ErrInvalid, name)
			}
		}
		return nil, fmt.Errorf("%w: URL: MongoDB's driver rejects the login, or several parameters", lock.ErrInvalid)
	}
	if scheme != "mongodb" {
		if o, err = s.resolve(scheme); err != nil {
			return nil, err
		}
	}
	if s.files != nil {
		o.TLSConfig.RootCAs, o.TLSConfig.GetClientCertificate = s.files.RootCAs, s.files.GetClientCertificate
	}
	if s.anyHost && o.TLSConfig != nil {
		urltls.VerifyChainOnly(o.TLSConfig)
	}
	o.Hosts = slices.Compact(slices.Sorted(slices.Values(o.Hosts))) // conn.monitor counts them
	return o, nil
}

// resolve parses the URL with its SRV and TXT records. A problem with them is temporary, since
// they change without the client.
func (s *settings) resolve(scheme string) (*options.ClientOptions, error) {
	srv := fmt.Sprintf("srvMaxHosts=%d&srvServiceName=%s", s.srvMaxHosts, url.QueryEscape(s.srvService))
	if s.srvSuffix != nil {
		srv += "&" + srvSuffixOption + "=" + url.QueryEscape(*s.srvSuffix)
	}
	o := s.parse(scheme, append(s.query, srv))
	switch err := o.Validate(); {
	case err == nil:
		return o, nil
	case hasText(err, `invalid option "`+srvSuffixOption):
		return nil, fmt.Errorf("%w: URL: parameter %q must be a domain such as db.example.com", lock.ErrInvalid, srvSuffixOption)
	default:
		return nil, fmt.Errorf("%w: the DNS records of _%s._tcp.%s: %w", lock.ErrUnavailable, s.srvService, s.address.Host, err)
	}
}
