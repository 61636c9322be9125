package mongodb

import (
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"
	"go.mongodb.org/mongo-driver/v2/x/mongo/driver/dns"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/harness/nameserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// names answers every lookup of the tests. It has no SRV records, so the driver first asks srvRecords.
var (
	names      = nameserver.Install()
	srvRecords sync.Map // []*net.SRV by name
)

func init() {
	dns.DefaultResolver.LookupSRV = func(service, proto, name string) (string, []*net.SRV, error) {
		if records, ok := srvRecords.Load(name); ok {
			return name, records.([]*net.SRV), nil
		}
		return net.LookupSRV(service, proto, name)
	}
}

func parse(url string) (*settings, *options.ClientOptions, error) {
	u, err := driver.ParseURL(url)
	if err != nil {
		return nil, nil, err
	}
	s, err := readURL(u)
	if err != nil {
		return nil, nil, err
	}
	o, err := s.clientOptions(u.Scheme)
	return s, o, err
}

func TestURL(t *testing.T) {
	srvRecords.Store("cluster0.interlock.test", []*net.SRV{{Target: "a.interlock.test.", Port: 1}, {Target: "b.interlock.test.", Port: 2}})
	srvRecords.Store("elsewhere.interlock.test", []*net.SRV{{Target: "a.hosts.test.", Port: 1}})
	for url, want := range map[string]string{
		"mongodb://h":                                            "[h] interlock",
		"mongodb://h?replicaset=rs0&SSL=true":                    "[h] interlock set=rs0 tls",
		"mongodb://b:2,a:1,b:2,[::1]:3/shop":                     "[[::1]:3 a:1 b:2] shop",
		"mongodb://[fe80::1%25lo]:3/shop":                        "[[fe80::1%lo]:3] shop",
		"mongodb://%2Ftmp%2Fa+b%2Fmongodb-27017.sock/a+b":        "[/tmp/a+b/mongodb-27017.sock] a+b",
		"mongodb://u:a+b%40:%2F@h/shop":                          "[h] shop u:a+b@:/@shop",
		"mongodb://u:p@h/":                                       "[h] interlock u:p@admin",
		"mongodb://u:p@h/admin":                                  "[h] interlock u:p@admin",
		"mongodb://u:p@h/shop?authSource=users":                  "[h] shop u:p@users",
		"mongodb://h/?tlsAllowInvalidCertificates=true&tls=true": "[h] interlock tls insecure",
		"mongodb://h/shop?w=0&journal=true&readPreference=secondary&timeoutMS=1&maxIdleTimeMS=1":                    "[h] shop",
		"mongodb://h/shop?readPreference=nearest&readPreferenceTags=dc:a&readPreferenceTags=":                       "[h] shop",
		"mongodb://u:p@h/?authMechanism=GSSAPI&authMechanismProperties=SERVICE_NAME:db":                             "[h] interlock u:p@$external map[SERVICE_NAME:db]",
		"mongodb+srv://u:p@cluster0.interlock.test/?retryWrites=true&w=majority&appName=Cluster0":                   "[a.interlock.test:1 b.interlock.test:2] interlock u:p@admin tls",
		"mongodb+srv://elsewhere.interlock.test/?srvallowedhostssuffix=hosts.test":                                  "[a.hosts.test:1] interlock tls",
		"mongodb+srv://cluster0.interlock.test/shop?tls=false&srvServiceName=db&srvMaxHosts=2&collection=c&prefix=": "[a.interlock.test:1 b.interlock.test:2] shop",
	} {
		s, o, err := parse(url)
		if err != nil {
			t.Errorf("%s: %v", url, err)
			continue
		}
		got := fmt.Sprint(o.Hosts, " ", s.database)
		if a := o.Auth; a != nil {
			if got += fmt.Sprintf(" %s:%s@%s", a.Username, a.Password, a.AuthSource); a.AuthMechanismProperties != nil {
				got += fmt.Sprint(" ", a.AuthMechanismProperties)
			}
		}
		if o.ReplicaSet != nil {
			got += " set=" + *o.ReplicaSet
		}
		if o.TLSConfig != nil {
			if got += " tls"; o.TLSConfig.InsecureSkipVerify {
				got += " insecure"
			}
		}
		if got != want || o.Timeout != nil || o.MaxConnIdleTime != nil {
			t.Errorf("%s: got %s, with the timeouts %v and %v; want %s", url, got, o.Timeout, o.MaxConnIdleTime, want)
		}
	}
}

func TestURL_Mistakes(t *testing.T) {
	empty := filepath.Join(t.TempDir(), "empty")
	expect.OK(t, os.WriteFile(empty, nil, 0o600))
	const host = "mongodb://u:S3CR3T@127.0.0.1:1"
	for url, want := range map[string]string{
		"mongodb://":                                                  "no host",
		"mongodb://%2Ftmp%2Fmongo":                                    ".sock",
		"mongodb://:S3CR3T@127.0.0.1:1":                               "login",
		"mongodb+srv://a.interlock.test:1":                            "without a port",
		"mongodb+srv://a.interlock.test,b.test":                       "one DNS name",
		"mongodb+srv://a.interlock.test?ssl=perhaps":                  `"ssl"`,
		"mongodb+srv://a.interlock.test?srvMaxHosts=all":              `"srvMaxHosts"`,
		"mongodb+srv://a.interlock.test?directConnection=true":        "directConnection",
		host + "/a.b":                                                 "database's name",
		host + "/a/b":                                                 "database's name",
		host + "/" + strings.Repeat("a", 64):                          "database's name",
		host + "/local":                                               "belongs to the server",
		host + "/?collection=system.js":                               "collection's name",
		host + "/?collection=%00":                                     "collection's name",
		host + "/?prefix=" + strings.Repeat("a", 129):                 "prefix",
		host + "/?replicSet=rs0":                                      `did you mean "replicaSet"`,
		host + "/?srvMaxHosts=1":                                      `"srvMaxHosts" is unknown`,
		host + "/?appName=a&maxPoolSize=-1":                           `"maxPoolSize"`,
		host + "/?heartbeatFrequencyMS=1":                             `"heartbeatFrequencyMS"`,
		host + "/?authMechanism=S3CR3T":                               `"authMechanism"`,
		host + "/?authMechanismProperties=S3CR3T":                     `"authMechanismProperties"`,
		host + ",127.0.0.1:2/?directConnection=true":                  `"directConnection"`,
		host + "/?tlsCAFile=/S3CR3T":                                  `"tlsCAFile"`,
		host + "/?tlscafile=" + empty:                                 "no certificate",
		host + "/?tlsCertificateKeyFile=" + empty:                     `"tlsCertificateKeyFile"`,
		host + "/?tlsCertificateKeyFilePassword=S3CR3T":               "tlsCertificateKeyFile",
		"mongodb+srv://a.interlock.test?srvAllowedHostsSuffix=S3CR3T": `"srvAllowedHostsSuffix" must be a domain`,
		host + "/?tlsCertificateKeyFilePassword=S3CR3T&tlsCertificateKeyFile=" + empty: `"tlsCertificateKeyFile"`,
	} {
		_, err := lock.Open(expect.Context(t), url)
		if !errors.Is(err, lock.ErrInvalid) || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "S3CR3T") {
			t.Errorf("%s: got %v, want ErrInvalid with %s and no secret", url, err, want)
		}
	}
}

// The driver alone would wait for 30 s, and then report a timeout.
func TestOpen_Unreachable(t *testing.T) {
	names.Fail("_mongodb._tcp.down.interlock.test")
	srvRecords.Store("foreign.interlock.test", []*net.SRV{{Target: "a.hosts.test.", Port: 1}})
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	expect.OK(t, err)
	defer silent.Close()
	for url, want := range map[string]string{
		"mongodb://" + silent.Addr().String() + "/?connectTimeoutMS=100": silent.Addr().String() + ": ",
		"mongodb://127.0.0.1:1,127.0.0.1:2/shop":                         "127.0.0.1:2: dial tcp",
		"mongodb://nowhere.interlock.test/shop":                          "no such host",
		"mongodb+srv://nowhere.interlock.test":                           "no such host",
		"mongodb+srv://foreign.interlock.test":                           "not matched",
		"mongodb+srv://down.interlock.test":                              "_mongodb._tcp.down.interlock.test",
	} {
		_, err := lock.Open(expect.Context(t), url)
		if !errors.Is(err, lock.ErrUnavailable) || strings.Contains(err.Error(), "server selection") || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want ErrUnavailable with %q", url, err, want)
		}
	}
}

func TestConnect_SRVRecordsVanishAfterParsing(t *testing.T) {
	srvRecords.Store("brief.interlock.test", []*net.SRV{{Target: "a.interlock.test.", Port: 1}})
	_, o, err := parse("mongodb+srv://brief.interlock.test")
	expect.OK(t, err)
	srvRecords.Delete("brief.interlock.test")
	if _, err := connect(o); !errors.Is(err, lock.ErrUnavailable) {
		t.Errorf("got %v, want ErrUnavailable", err)
	}
}

func TestNew_BadArguments(t *testing.T) {
	client := connectTo(t, "mongodb://127.0.0.1:1")
	for i, db := range []*mongo.Database{nil, {}, client.Database(""), client.Database("admin")} {
		if _, err := New(expect.Context(t), db, Options{}); !errors.Is(err, lock.ErrInvalid) {
			t.Errorf("database %d: got %v, want ErrInvalid", i, err)
		}
	}
}

func TestGuarantees(t *testing.T) {
	const failover = lock.FaultRestart | lock.FaultServer | lock.FaultPartition
	three := slices.Repeat([]string{"h"}, 3)
	for what, c := range map[string]struct {
		server   server
		direct   bool
		fencing  lock.Fencing
		survives lock.Faults
	}{
		"standalone":   {server{}, false, lock.FencingDurable, lock.FaultRestart},
		"one member":   {server{SetName: "rs", Electable: three[:1]}, false, lock.FencingConsensus, lock.FaultRestart},
		"three":        {server{SetName: "rs", Electable: three}, false, lock.FencingConsensus, failover},
		"one of three": {server{SetName: "rs", Electable: three}, true, lock.FencingConsensus, lock.FaultRestart},
		"an arbiter":   {server{SetName: "rs", Electable: three, Arbiters: three[:1]}, false, lock.FencingConsensus, lock.FaultRestart},
		"mongos":       {server{Msg: "isdbgrid"}, false, lock.FencingConsensus, lock.FaultRestart},
	} {
		if g := c.server.guarantees(c.direct); g.Fencing != c.fencing || g.Survives != c.survives {
			t.Errorf("%s: %v tokens that survive %v, want %v and %v", what, g.Fencing, g.Survives, c.fencing, c.survives)
		}
	}
}
