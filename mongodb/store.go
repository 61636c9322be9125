package mongodb

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/contract"
	"github.com/interlock-go/lock/internal/stores/lease"
)

const (
	defaultCollection = "interlock_lease"
	openTimeout       = 30 * time.Second
	oldestWireVersion = 9 // of MongoDB 4.4
)

// store is the lease store on a collection, with its checks for "interlock doctor".
type store struct {
	*lease.Store
	collection *collection
}

var (
	_ contract.Pipelined = (*store)(nil)
	_ contract.Limited   = (*store)(nil)
)

// MaxCalls returns how many calls may be under way when the round trip is long. Each needs a connection.
func (*store) MaxCalls(string) int { return 16 }

func (o Options) check(database string) error {
	name := cmp.Or(o.Collection, defaultCollection)
	switch {
	case database == "" || len(database) > 63 || strings.ContainsAny(database, "/\\. \"$\x00") || !utf8.ValidString(database):
		return fmt.Errorf(`%w: a database's name has 1 to 63 bytes, without spaces and /\."$`, lock.ErrInvalid)
	case slices.Contains([]string{"admin", "config", "local"}, strings.ToLower(database)):
		return fmt.Errorf("%w: database %s belongs to the server: keep the locks in another", lock.ErrInvalid, database)
	case len(name) > 170 || strings.ContainsAny(name, "$\x00") || name[0] == '.' || strings.HasPrefix(name, "system.") || !utf8.ValidString(name):
		return fmt.Errorf(`%w: a collection's name has at most 170 bytes, without $, and does not begin with "." or "system."`, lock.ErrInvalid)
	}
	return lease.CheckPrefix(o.Prefix)
}

// newStore owns conn, and closes it after an error.
func newStore(ctx context.Context, conn *conn, database string, o Options) (driver.Store, error) {
	ctx, cancel := context.WithTimeout(ctx, openTimeout)
	defer cancel()
	plain := options.Database().SetRegistry(bson.NewRegistry()).SetBSONOptions(new(options.BSONOptions))
	c := &collection{conn: conn, db: conn.client.Database(database, plain), name: cmp.Or(o.Collection, defaultCollection)}
	if err := c.open(ctx); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	c.opened = true
	return &store{collection: c, Store: lease.New(c, lease.Config{
		Traits: driver.Traits{Guarantees: c.server.guarantees(conn.direct), Slack: 5 * time.Millisecond, Calls: 4},
		Prefix: o.Prefix, Location: c.namespace(), Resolution: time.Millisecond, Batch: 64, MaxRecordSize: 1 << 20,
	})}, nil
}

// server is the reply to the command hello.
type server struct {
	Msg         string   `bson:"msg"`
	SetName     string   `bson:"setName"`
	Electable   []string `bson:"hosts"`
	Arbiters    []string `bson:"arbiters"`
	WireVersion int      `bson:"maxWireVersion"`
}

func (s *server) isReplicated() bool { return s.SetName != "" || s.isMongos() }
func (s *server) isMongos() bool     { return s.Msg == "isdbgrid" }

// guarantees promises no failover through mongos, which does not tell what its shards are made of.
// With an arbiter, the members that remain may elect a primary, but be too few to confirm its writes.
func (s *server) guarantees(direct bool) driver.Guarantees {
	g := driver.Guarantees{Backend: "mongodb", Fencing: driver.FencingDurable, MinTTL: time.Second, Survives: driver.FaultRestart}
	if s.isReplicated() {
		g.Fencing = driver.FencingConsensus
	}
	if len(s.Electable) >= 3 && len(s.Arbiters) == 0 && !direct {
		g.Survives |= driver.FaultServer | driver.FaultPartition
	}
	return g
}
