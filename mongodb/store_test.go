package mongodb

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/netip"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/contract"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/storekit/checkup"
	"github.com/interlock-go/lock/internal/stores/lease"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/internal/testrig/golden"
)

const manual = "../docs/backends/mongodb.md"

func connectTo(t *testing.T, url string, more ...*options.ClientOptions) *mongo.Client {
	t.Helper()
	client, err := mongo.Connect(append([]*options.ClientOptions{options.Client().ApplyURI(url)}, more...)...)
	expect.OK(t, err)
	t.Cleanup(func() { disconnect(client) })
	return client
}

func storeAt(ctx context.Context, t *testing.T, url string) *store {
	t.Helper()
	s, err := lock.OpenBackend(ctx, url)
	expect.OK(t, err)
	t.Cleanup(func() { s.Close() })
	return s.(*store)
}

func lockerAt(t *testing.T, url string) lock.Locker {
	t.Helper()
	l, err := lock.Open(expect.Context(t), url)
	expect.OK(t, err)
	t.Cleanup(func() { l.Close() })
	return l
}

func wantError(t *testing.T, what string, err, class error, text string) {
	t.Helper()
	if !errors.Is(err, class) || !strings.Contains(err.Error(), text) {
		t.Errorf("%s: got %v, want %q with %q", what, err, class, text)
	}
}

// site is a server with the user of the manual.
type site struct {
	*testserver.MongoDB
	app  string          // that user's URL
	shop *mongo.Database // for the administrator
}

func newSite(t *testing.T, o testserver.MongoDBOptions) *site {
	db := testserver.NeedMongoDB(t, o)
	return &site{db, db.Deploy(t, manual, "app", "s3cret"), connectTo(t, db.AdminURL()).Database(testserver.MongoDatabase)}
}

// own returns the administrator's URL for a collection.
func (s *site) own(collection string) string { return s.AdminURL() + "&collection=" + collection }

func (s *site) must(t *testing.T, command string) {
	t.Helper()
	_, err := s.Run(expect.Context(t), testserver.MongoDatabase, command)
	expect.OK(t, err)
}

// create makes empty records, and returns changes of them.
func create(t *testing.T, c *collection, n int, data string) (keys []string, changes []lease.Change) {
	t.Helper()
	for i := range n {
		keys = append(keys, lease.Key("", t.Name()+strconv.Itoa(i)))
		changes = append(changes, lease.Change{Key: keys[i], KeepUntil: time.Now().Add(time.Hour)})
	}
	_, err := c.Write(expect.Context(t), changes)
	expect.OK(t, err)
	for i, key := range slices.Collect(slices.Chunk(keys, 64)) {
		found, err := c.Read(expect.Context(t), key)
		expect.OK(t, err)
		for j := range found {
			changes[64*i+j].Version, changes[64*i+j].Data = found[j].Version, data
		}
	}
	return keys, changes
}

func TestStandalone_Extra(t *testing.T) {
	s := newSite(t, testserver.MongoDBOptions{Args: []string{"--setParameter=ttlMonitorSleepSecs=1", "--setParameter=enableTestCommands=1"}})
	t.Run("doctor", s.doctor) // while there is no collection
	t.Run("each right is needed", s.eachRightIsNeeded)
	t.Run("refusals", s.refusals)
	t.Run("receipts", s.receipts)
	t.Run("largest records", s.largestRecords)
	t.Run("floor grows", s.floorGrows)
	t.Run("malformed document", s.malformedDocument)
	t.Run("format", s.format)
	t.Run("sweep", s.sweep)
	t.Run("list pages", s.listPages)
	t.Run("socket", s.socket)
	t.Run("awaits the journal", s.awaitsJournal)
}

func findings(t *testing.T, url string) string {
	t.Helper()
	ctx := contract.WithReadOnly(expect.Context(t))
	all, err := storeAt(ctx, t, url).Checkup(ctx)
	expect.OK(t, err)
	return fmt.Sprint(slices.DeleteFunc(all, func(f checkup.Finding) bool { return f.Unchecked }))
}

func (s *site) doctor(t *testing.T) {
	ctx := contract.WithReadOnly(expect.Context(t))
	if got := findings(t, s.app); got != "[]" {
		t.Errorf("with the role of the manual: %s", got)
	}
	if held, err := storeAt(ctx, t, s.app).Inspect(ctx, "a"); len(held) > 0 || err != nil {
		t.Errorf("without a collection, Inspect gives %v, %v", held, err)
	}
	if made, err := s.shop.ListCollectionNames(ctx, bson.M{}); len(made) > 0 || err != nil {
		t.Errorf("a read-only store has made the collections %v (%v)", made, err)
	}
	s.must(t, `{"createUser": "reader", "pwd": "p", "roles": ["read"]}`)
	if got := findings(t, s.URL("reader:p")); !strings.Contains(got, "{true") || !strings.Contains(got, "createRole") {
		t.Errorf("for a user who may only read: %s", got)
	}
	s.must(t, `{"create": "bare"}`)
	if got := findings(t, s.own("bare")); !strings.Contains(got, "{false shop.bare has no TTL index") {
		t.Errorf("without the index: %s", got)
	}
	lockerAt(t, s.own("bare"))
	if got := findings(t, s.own("bare")); got != "[]" {
		t.Errorf("after an Open: %s", got)
	}
}

func (s *site) eachRightIsNeeded(t *testing.T) {
	all := []string{"find", "insert", "update", "listIndexes", "createIndex"}
	for i, right := range all {
		rest := `"` + strings.Join(slices.Delete(slices.Clone(all), i, i+1), `", "`) + `"`
		name := "no" + right
		s.must(t, fmt.Sprintf(`{"createRole": %q, "roles": [], "privileges": [{"resource": {"db": "shop", "collection": %[1]q}, "actions": [%s]}]}`, name, rest))
		s.must(t, fmt.Sprintf(`{"createUser": %q, "pwd": "p", "roles": [%[1]q]}`, name))
		_, err := lock.Open(expect.Context(t), s.URL(name+":p")+"?collection="+name)
		wantError(t, "without "+right, err, lock.ErrRefused, `collection: "`+name+`"}, actions: ["`+strings.Join(all, `", "`))
	}
}

func (s *site) refusals(t *testing.T) {
	s.must(t, `{"create": "caseless", "collation": {"locale": "en", "strength": 2}}`)
	s.must(t, `{"createIndexes": "orders", "indexes": [{"name": "by_number", "key": {"number": 1}, "unique": true}]}`)
	s.must(t, `{"create": "view", "viewOn": "orders", "pipeline": []}`)
	for url, want := range map[string]string{
		s.URL(""):         "not authorized on shop.interlock_lease",
		s.URL("app:typo"): "authSource",
		strings.Replace(s.app, "/shop", "/shpo?authSource=shop", 1): "not authorized on shpo.interlock_lease",
		strings.Replace(s.AdminURL(), "/shop", "/Shop", 1):          "different case",
		s.app + "?replicaSet=rs0":                                   "remove replicaSet",
		s.own("caseless"):                                           "collation",
		s.own("orders"):                                             `"by_number"`,
		s.own("view"):                                               "is a view",
	} {
		_, err := lock.Open(expect.Context(t), url)
		wantError(t, url, err, lock.ErrRefused, want)
	}
}

func (s *site) receipts(t *testing.T) {
	const current, outdated, deleted, rejected, createdLate, last = 0, 1, 2, 3, 4, 5
	s.must(t, `{"create": "checked", "validator": {"record": {"$ne": "rejected"}}}`)
	ctx := expect.Context(t)
	c := storeAt(ctx, t, s.own("checked")).collection
	keys, changes := create(t, c, last+1, "new")
	changes[outdated].Version, changes[rejected].Data, changes[createdLate].Version = "older", "rejected", ""
	_, err := s.shop.Collection("checked").DeleteOne(ctx, bson.M{"_id": keys[deleted]})
	expect.OK(t, err)

	receipts, err := c.Write(ctx, changes)
	expect.OK(t, err)
	found, err := c.Read(ctx, keys)
	expect.OK(t, err)
	for i, r := range receipts {
		applied := i == current || i == last
		if (found[i].Data == "new") != applied || (r.Version != "") != applied || applied && r.Version != found[i].Version || (r.Err != nil) != (i == rejected) {
			t.Errorf("change %d: the receipt is %+v, and the record %+v", i, r, found[i])
		}
	}
	if n, err := s.shop.Collection("checked").CountDocuments(ctx, bson.M{}); n != last || err != nil {
		t.Errorf("%d documents (%v), want %d: a conflict must not insert one", n, err, last)
	}
}

// More than 16 MiB fit in no command, and in no reply.
func (s *site) largestRecords(t *testing.T) {
	ctx := expect.Context(t)
	c := storeAt(ctx, t, s.own("large")).collection
	keys, changes := create(t, c, 18, strings.Repeat("x", 1<<20))
	for len(changes) > 0 {
		receipts, err := c.Write(ctx, changes)
		expect.OK(t, err)
		applied := len(slices.DeleteFunc(receipts, func(r lease.Receipt) bool { return r.Version == "" }))
		if applied == 0 {
			t.Fatalf("none of %d changes was applied", len(changes))
		}
		changes = changes[applied:]
	}
	found, err := c.Read(ctx, keys)
	expect.OK(t, err)
	if i := slices.IndexFunc(found, func(s lease.Snapshot) bool { return len(s.Data) != 1<<20 }); i >= 0 {
		t.Errorf("record %d has %d bytes", i, len(found[i].Data))
	}
}

// floorGrows deletes and creates a record many times within a second.
func (s *site) floorGrows(t *testing.T) {
	ctx := expect.Context(t)
	c := storeAt(ctx, t, s.app).collection
	var floor int64
	for i := range 20 {
		keys, _ := create(t, c, 1, "")
		for range 2 {
			found, err := c.Peek(ctx, keys)
			expect.OK(t, err)
			if found[0].Floor <= floor {
				t.Fatalf("round %d: the floor went from %d to %d", i, floor, found[0].Floor)
			}
			floor = found[0].Floor
			receipts, err := c.Write(ctx, []lease.Change{{Key: keys[0], Version: found[0].Version, KeepUntil: time.Now().Add(time.Hour)}})
			if err != nil || receipts[0].Version == "" {
				t.Fatal(receipts, err)
			}
		}
		_, err := s.shop.Collection(defaultCollection).DeleteOne(ctx, bson.M{"_id": keys[0]})
		expect.OK(t, err)
	}
}

func (s *site) malformedDocument(t *testing.T) {
	ctx := expect.Context(t)
	s.must(t, `{"insert": "interlock_lease", "documents": [{"_id": "interlock/bad", "version": 1, "record": {}}]}`)
	backend := storeAt(ctx, t, s.app)
	bad, good := expect.NewClaim(backend, "bad"), expect.NewClaim(backend, "good")
	backend.Do(ctx, []*driver.Claim{&bad.Claim, &good.Claim})
	if bad.Err == nil || !strings.Contains(bad.Err.Error(), "malformed") || good.State != driver.Granted {
		t.Errorf("the bad document's claim got %+v, and the other %+v", bad.Answer, good.Answer)
	}

	s.must(t, `{"insert": "interlock_lease", "documents": [{"_id": "interlock~success/bad"}]}`)
	_, err := backend.ReadRecord(ctx, "bad")
	wantError(t, "a job's bad document", err, lock.ErrRefused, "interlock forget")
	expect.OK(t, backend.RemoveRecord(ctx, "bad"))
	_, err = backend.ReadRecord(ctx, "bad")
	expect.OK(t, err)
}

func (s *site) format(t *testing.T) {
	ctx := expect.Context(t)
	expect.Take(t, storeAt(ctx, t, s.app), "format")
	cursor, err := s.shop.Collection(defaultCollection).Aggregate(ctx, []bson.M{
		{"$match": idOf("format")},
		{"$project": bson.M{"field": bson.M{"$objectToArray": "$$ROOT"}}},
		{"$unwind": "$field"},
		{"$project": bson.M{"name": "$field.k", "type": bson.M{"$type": "$field.v"}}},
	})
	expect.OK(t, err)
	var fields []struct{ Name, Type string }
	expect.OK(t, cursor.All(ctx, &fields))
	got, want := map[string]string{}, map[string]string{}
	for _, f := range fields {
		got[f.Name] = f.Type
	}
	for _, row := range golden.Rows(t, "mongodb fields") {
		want[row[0]] = row[1]
	}
	if !maps.Equal(got, want) {
		t.Errorf("a document has the fields %v, and docs/internals/format.md says %v", got, want)
	}
}

func (s *site) sweep(t *testing.T) {
	ctx := expect.Context(t)
	backend := storeAt(ctx, t, s.app)
	held := expect.Take(t, backend, "held")
	expect.OK(t, backend.RaiseRecord(ctx, "job", 1000))
	keys, changes := create(t, backend.collection, 1, "")
	changes[0].KeepUntil = time.Now().Add(-time.Minute)
	_, err := backend.collection.Write(ctx, changes)
	expect.OK(t, err)
	expect.Within(t, 30*time.Second, "the server to delete an unused document", func() bool {
		found, err := backend.collection.Read(ctx, keys)
		return err == nil && found[0].Version == ""
	})
	expect.OK(t, held.Renew(ctx))
	job, err := s.shop.Collection(defaultCollection).FindOne(ctx, bson.M{"_id": lease.SuccessKey("", "job")}).Raw()
	expect.OK(t, err)
	if until := job.Lookup(keepUntil).Time(); until.Year() < 9999 {
		t.Errorf("a job's record stays until %v", until)
	}
}

func (s *site) listPages(t *testing.T) {
	ctx := expect.Context(t)
	c := storeAt(ctx, t, s.app).collection
	want, _ := create(t, c, 2*pageSize+1, "")
	var got []string
	for found, err := range c.List(ctx, lease.Key("", t.Name())) {
		expect.OK(t, err)
		got = append(got, found.Key)
	}
	if slices.Sort(want); !slices.Equal(got, want) {
		t.Errorf("List has %d keys, want these %d", len(got), len(want))
	}
}

func (s *site) socket(t *testing.T) {
	dir, err := os.MkdirTemp("", "") // a socket's path is short
	expect.OK(t, err)
	defer os.RemoveAll(dir)
	path := filepath.Join(dir, "Mongo.sock")
	listener, err := net.Listen("unix", path)
	expect.OK(t, err)
	defer listener.Close()
	go func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			if server, err := net.Dial("tcp", s.Addrs()[0]); err == nil {
				go func() { io.Copy(client, server); client.Close() }()
				go func() { io.Copy(server, client); server.Close() }()
			}
		}
	}()
	expect.Take(t, storeAt(expect.Context(t), t, "mongodb://app:s3cret@"+url.QueryEscape(path)+"/shop"), "socket")
}

// TestTLS_Extra uses a URL like those of Atlas.
func TestTLS_Extra(t *testing.T) {
	s := newSite(t, testserver.MongoDBOptions{TLS: true})
	names.Set("db.interlock.test", "127.0.0.1")
	srvRecords.Store("tls.interlock.test", []*net.SRV{{Target: "db.interlock.test.", Port: netip.MustParseAddrPort(s.Addrs()[0]).Port()}})
	const atlas = "mongodb+srv://app:s3cret@tls.interlock.test/shop?retryWrites=true&w=majority&appName=Cluster0"
	ctx := expect.Context(t)
	_, err := lock.Open(ctx, atlas)
	wantError(t, "without the CA", err, lock.ErrRefused, "x509")
	_, err = lock.Open(ctx, atlas+"&tls=false")
	wantError(t, "without TLS", err, lock.ErrUnavailable, "check that tls")

	cert, certErr := os.ReadFile(s.Certs().Cert)
	key, keyErr := os.ReadFile(s.Certs().Key)
	pair := filepath.Join(t.TempDir(), "client.pem")
	expect.OK(t, errors.Join(certErr, keyErr, os.WriteFile(pair, slices.Concat(key, cert), 0o600)))
	ca := "&tlsCAFile=" + s.Certs().CA
	for i, more := range []string{ca, ca + "&tlsCertificateKeyFile=" + pair, "&tlsAllowInvalidCertificates=true"} {
		expect.Take(t, storeAt(ctx, t, atlas+more), strconv.Itoa(i))
	}
}
