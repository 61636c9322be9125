//go:build unix

package acceptance

import (
	"cmp"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/test/internal/catalog"
)

// variant is a URL of a store. Together the variants have every documented parameter.
type variant struct {
	store, name string
	query       string // $CA, $CERT, $KEY, $PASSFILE and $SERVICEFILE are files
	setup       string // empty: the plain one of the store
	options     catalog.Options
	adjust      func(*testing.T, *deployment)
}

// The parameters of every Locker are in two sets, since those of the second hide the first's.
const (
	renewed   = "ttl=18s&grace=1s&max_hold=10m&max_wait=1m&owner=web-1"
	tokenBase = "&token_base=4000000000000000000"
	unrenewed = "renew=false&min_hold=100ms"
	tlsFiles  = "&ca=$CA&cert=$CERT&key=$KEY"
)

var variants = []variant{
	{store: "file", name: "renewed", query: strings.Replace(renewed, "&grace=1s", "", 1) + tokenBase},
	{store: "file", name: "unrenewed", query: unrenewed + "&prefix=team/app"},
	{store: "redis", name: "tls", query: renewed + tokenBase + tlsFiles + "&prefix=app:&fencing=counter&eviction=allow&pool_size=4",
		options: catalog.Options{TLS: true, Prefix: "app:", Rights: []string{"+scan", "+incr"}}},
	{store: "redis", name: "cluster", query: unrenewed + "&cluster=true",
		options: catalog.Options{Rights: []string{"+scan"}}, setup: "redis-cluster", adjust: seedOnly},
	{store: "redis", name: "sentinel", query: "sentinel=" + testserver.SentinelMaster + "&sentinel_user=watcher&sentinel_password=" + password + "&replicas=1&replica_timeout=2s",
		options: catalog.Options{Rights: []string{"+scan"}}, setup: "redis-sentinel", adjust: lockSentinels},
	{store: "redlock", name: "tls", query: renewed + tokenBase + tlsFiles + "&prefix=app:&fencing=counter&quarantine=off&node_timeout=2s&eviction=allow&pool_size=4",
		options: catalog.Options{TLS: true, Prefix: "app:", Rights: []string{"+scan"}}},
	{store: "redlock", name: "plain", query: unrenewed + "&quarantine=off&max_ttl=45s", options: catalog.Options{Rights: []string{"+scan"}}},
	{store: "redis", name: "raw", query: "raw_keys=true&prefix=app:", options: catalog.Options{Prefix: "app:", Rights: []string{"+scan"}}},
	{store: "redlock", name: "raw", query: "raw_keys=true&prefix=app:&quarantine=off", options: catalog.Options{Prefix: "app:", Rights: []string{"+scan"}}},
	{store: "etcd", name: "tls", query: renewed + tokenBase + tlsFiles, options: catalog.Options{TLS: true}},
	{store: "etcd", name: "plain", query: unrenewed + "&leading_slash=true&prefix=/interlock/", options: catalog.Options{Prefix: "/interlock/"}},
	{store: "zookeeper", name: "tls", query: renewed + tokenBase + tlsFiles + "&acl=creator", options: catalog.Options{TLS: true}},
	{store: "zookeeper", name: "plain", query: unrenewed + "&tick=2s&acl=open&prefix=interlock"},
	{store: "postgres", name: "tls", query: renewed + tokenBase + "&sslmode=verify-full&sslrootcert=$CA&sslcert=$CERT&sslkey=$KEY&sslpassword=" + password +
		"&sslsni=0&sslnegotiation=postgres&channel_binding=require&require_auth=scram-sha-256", options: catalog.Options{TLS: true}},
	{store: "postgres", name: "plain", query: unrenewed + "&prefix=app&lock_prefix=app&lock_max_waiters=2&connect_timeout=10&application_name=shop" +
		"&target_session_attrs=read-write&passfile=$PASSFILE&service=shop&servicefile=$SERVICEFILE"},
	{store: "mysql", name: "tls", query: renewed + tlsFiles, options: catalog.Options{TLS: true}},
	{store: "mysql", name: "plain", query: unrenewed + "&prefix=shop:"},
	{store: "postgres+table", name: "tls", query: renewed + tokenBase + "&sslmode=verify-full&sslrootcert=$CA", options: catalog.Options{TLS: true}},
	{store: "postgres+table", name: "plain", query: unrenewed + "&prefix=shop&table=public.interlock_lease"},
	{store: "mysql+table", name: "tls", query: renewed + tokenBase + tlsFiles, options: catalog.Options{TLS: true}},
	{store: "mysql+table", name: "plain", query: unrenewed + "&prefix=shop&table=test.interlock_lease"},
	{store: "kubernetes", name: "renewed", query: renewed + tokenBase + "&server=$SERVER"},
	{store: "kubernetes", name: "unrenewed", query: unrenewed + "&prefix=shop&context=test"},
	{store: "s3", name: "seaweedfs", query: renewed + tokenBase + "&ca=$CA&region=eu-west-1", setup: "s3", options: catalog.Options{TLS: true}},
	{store: "s3", name: "minio", query: unrenewed + "&prefix=shop&path_style=true&profile=shop", adjust: keyInProfile},
	{store: "s3", name: "encrypted", query: "ssetype=aws:kms&kmskeyid=locks"},
	{store: "mongodb", name: "tls", query: renewed + tokenBase, options: catalog.Options{TLS: true}, adjust: mongoCertificates},
	{store: "mongodb", name: "replica-set", query: unrenewed + "&prefix=shop&collection=interlock_lease", setup: "mongodb-replica-set", adjust: mongoApplicationOptions},
}

// inEveryURL are parameters that the catalog's URLs have already.
var inEveryURL = map[string]string{"kubernetes": "kubeconfig", "s3": "endpoint"}

// refused are parameters that need what a store lacks: expiry or tokens.
var refused = map[string]string{"file": "grace=1s", "redlock": "token_base=1", "mysql": "token_base=1"}

func parseQuery(t *testing.T, query string) url.Values {
	values, err := url.ParseQuery(query)
	must(t, err)
	return values
}

func TestEveryParameterIsCovered(t *testing.T) {
	common := documentedParameters(t, "../../../docs/start.md")
	for store := range stores {
		query := refused[store]
		for _, v := range variants {
			if v.store == store {
				query += "&" + v.query
			}
		}
		covered := parseQuery(t, query+"&"+inEveryURL[store])
		documented := slices.Concat(common, documentedParameters(t, storePage(store)))
		for _, name := range documented {
			if !covered.Has(name) {
				t.Errorf("%s: no variant has the documented parameter %s", store, name)
			}
		}
		if advisory, ok := strings.CutSuffix(store, "+table"); ok { // its page refers to their connection parameters
			documented = append(documented, documentedParameters(t, storePage(advisory))...)
		}
		for name := range covered {
			if !slices.Contains(documented, name) {
				t.Errorf("%s: no table in the docs has the parameter %s", store, name)
			}
		}
	}
}

func TestRefusedParameters(t *testing.T) {
	t.Parallel()
	for store, query := range refused {
		w := newWorkspace(t, deploy(t, stores[store], catalog.Options{}).URL+"?"+query)
		w.run("job", shortJob, "nightly").exits(exitUsage)
		w.ranOnce(0, 1)
	}
}

// start deploys the variant, and adds its parameters to the URL.
func (v variant) start(t *testing.T) *deployment {
	d := deploy(t, catalog.Named(cmp.Or(v.setup, stores[v.store].Name)), v.options)
	if v.adjust != nil {
		v.adjust(t, d)
	}
	query := os.Expand(v.query, func(name string) string {
		switch name {
		case "CA":
			return d.Certs.CA
		case "CERT":
			return d.Certs.Cert
		case "KEY":
			return d.Certs.Key
		case "SERVER":
			return d.Admin.(*catalog.Kubernetes).Server()
		case "PASSFILE":
			d.URL = strings.Replace(d.URL, ":"+password, "", 1)
			return writeFile(t, filepath.Join(t.TempDir(), "pgpass"), "*:*:app:app:"+password+"\n", 0o600)
		case "SERVICEFILE":
			return writeFile(t, filepath.Join(t.TempDir(), "pg_service.conf"), "[shop]\nsslmode=disable\n", 0o600)
		}
		t.Fatalf("unknown variable $%s", name)
		return ""
	})
	d.URL = catalog.WithQuery(d.URL, query)
	return d
}

// keyInProfile moves the key from the URL to a profile of the AWS SDK.
func keyInProfile(t *testing.T, d *deployment) {
	profile := "[shop]\naws_access_key_id = " + catalog.User + "\naws_secret_access_key = " + password + "\n"
	d.env = []string{"AWS_SHARED_CREDENTIALS_FILE=" + writeFile(t, filepath.Join(t.TempDir(), "credentials"), profile, 0o600)}
	d.URL = strings.Replace(d.URL, catalog.User+":"+password+"@", "", 1)
}

func mongoCertificates(t *testing.T, d *deployment) {
	both := writeFile(t, filepath.Join(t.TempDir(), "client.pem"), readFile(t, d.Certs.Cert)+readFile(t, d.Certs.Key), 0o600)
	d.URL = catalog.WithQuery(d.URL, "tlsCAFile="+d.Certs.CA+"&tlsCertificateKeyFile="+both)
}

// mongoApplicationOptions adds what an application's own URL may have, and locks cannot follow.
func mongoApplicationOptions(_ *testing.T, d *deployment) {
	d.URL = catalog.WithQuery(d.URL, "retryWrites=true&w=1&readPreference=secondary&appName=shop")
}

// seedOnly leaves the URL one node, from which the client must find the others.
func seedOnly(_ *testing.T, d *deployment) { d.URL, _, _ = strings.Cut(d.URL, ",") }

// lockSentinels makes the Sentinels demand a login.
func lockSentinels(t *testing.T, d *deployment) {
	admin := d.Admin.(*catalog.Redis)
	for _, sentinel := range admin.Sentinels {
		c := admin.Client(t, sentinel)
		must(t, c.Do(bounded(t), "sentinel", "set", testserver.SentinelMaster, "down-after-milliseconds", "30000").Err()) // the stock value
		must(t, c.Do(bounded(t), "acl", "setuser", "watcher", "on", ">"+password, "allchannels", "+@all").Err())
		must(t, c.Do(bounded(t), "acl", "setuser", "default", "off").Err())
	}
	d.URL, _, _ = strings.Cut(d.URL, "?") // the variant names the master
}
