package mongodb

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/contract"
	"github.com/interlock-go/lock/internal/storekit/checkup"
	"github.com/interlock-go/lock/internal/stores/lease"
)

var _ checkup.Patient = (*store)(nil)

const (
	probeKey = "interlock-probe" // the key of no lock, since it has no prefix
	maxSkew  = 2 * time.Second   // the difference of clocks that doctor reports
)

// probe is an update that needs the rights of any other, and must fail as a conflict.
func probe() []bson.M { return []bson.M{statement(&lease.Change{Key: probeKey, Version: "none"}, "")} }

// open checks the server, the collection and the rights, and creates the TTL index.
func (c *collection) open(ctx context.Context) error {
	reply, err := c.firstCall(ctx, c.hello)
	if err != nil {
		return c.classifyError(err)
	}
	if bson.Unmarshal(reply, &c.server) != nil || c.server.WireVersion < oldestWireVersion {
		return fmt.Errorf("%w: the server is older than MongoDB 4.4", lock.ErrUnsupported)
	}
	if contract.IsReadOnly(ctx) {
		return nil
	}
	if _, expires, err := c.checkIndexes(ctx); err != nil {
		return err
	} else if !expires {
		index := bson.M{"name": keepUntil + "_1", "key": bson.M{keepUntil: 1}, "expireAfterSeconds": 0}
		if _, err := c.run(ctx, c.command("createIndexes", bson.M{"indexes": bson.A{index}, "writeConcern": unconfirmed})); err != nil {
			return c.classifyError(err)
		}
	}
	if _, err := c.run(ctx, c.command("update", bson.M{"updates": probe(), "writeConcern": unconfirmed})); err == nil {
		return fmt.Errorf("%w: the server lets an upsert change _id, unlike MongoDB, so conflicts would go unnoticed", lock.ErrUnsupported)
	} else if !hasCode(err, codeImmutableField) {
		return c.classifyError(err)
	}
	_, err = c.Read(ctx, []string{probeKey})
	return err
}

// checkIndexes refuses a collection in which _id may not be unique, or in which two keys may count as
// one. An index on another field may be a shard key.
func (c *collection) checkIndexes(ctx context.Context) (exists, expires bool, err error) {
	indexes, err := c.query(ctx, c.command("listIndexes", nil))
	if err != nil && !hasCode(err, codeNoCollection) {
		return false, false, c.classifyError(err)
	}
	for _, index := range indexes {
		name, _ := index.Lookup("name").StringValueOK()
		locale, _ := index.Lookup("collation", "locale").StringValueOK()
		fault := ""
		switch seconds, ok := index.Lookup("expireAfterSeconds").AsInt64OK(); {
		case locale != "" && locale != "simple":
			fault = "a collation, under which different names may be equal"
		case ok && seconds >= 0 && !index.Lookup("key", keepUntil).IsZero():
			expires = true
		case index.Lookup("key", "_id").IsZero():
			fault = fmt.Sprintf("the index %q, which is not for locks", name)
		}
		if fault != "" {
			return true, false, fmt.Errorf("%w: %s has %s; let the Locker create a collection of its own, as with collection=locks", lock.ErrRefused, c.namespace(), fault)
		}
	}
	return len(indexes) > 0, expires, nil
}

// Checkup checks the servers and the collection for "interlock doctor". It changes nothing.
func (s *store) Checkup(ctx context.Context) (all []checkup.Finding, err error) {
	c := s.collection
	exists, expires, err := c.checkIndexes(ctx)
	if err == nil {
		_, err = c.run(ctx, bson.D{{Key: "explain", Value: c.command("update", bson.M{"updates": probe()})}, {Key: "verbosity", Value: "queryPlanner"}})
	}
	if err == nil || hasCode(err, codeNoCollection) { // mongos explains nothing without the database
		_, err = c.Read(ctx, []string{probeKey})
	}
	if err = c.classifyError(err); errors.Is(err, lock.ErrRefused) {
		return []checkup.Finding{{Grave: true, What: err.Error(), Why: "lock.Open rejects this URL", Mend: "see Set up in docs/backends/mongodb.md"}}, nil
	} else if err != nil {
		return nil, err
	}
	if exists && !expires {
		all = append(all, checkup.Finding{
			What: c.namespace() + " has no TTL index", Why: "the documents of unused locks stay until the next Open creates it",
			Mend: fmt.Sprintf("db.getSiblingDB(%q).getCollection(%q).createIndex({%s: 1}, {expireAfterSeconds: 0})", c.db.Name(), c.name, keepUntil),
		})
	}
	if members := &c.server; members.SetName != "" && members.guarantees(c.direct).Survives&lock.FaultServer == 0 {
		all = append(all, checkup.Finding{
			What: fmt.Sprintf("replica set %s has %d electable members and %d arbiters, with directConnection=%t", members.SetName, len(members.Electable), len(members.Arbiters), c.direct),
			Why:  "while one member is down, held locks may be lost, and nobody may get one",
			Mend: "run three members with data and no arbiter, and name them all in the URL",
		})
	}
	// Only a user with the action serverStatus gets an answer.
	if status, err := c.run(ctx, bson.D{{Key: "serverStatus", Value: 1}}); err == nil {
		all = append(all, checkEngine(status)...)
	}
	var skew time.Duration
	trip, err := checkup.Trip(func() error {
		sent := time.Now()
		clock, err := c.Read(ctx, []string{probeKey})
		if err == nil {
			skew = max(skew, time.Until(clock[0].Now), sent.Sub(clock[0].Now))
		}
		return err
	})
	if skew > maxSkew {
		all = append(all, checkup.Finding{
			What: fmt.Sprintf("the server's clock differs from this host's by %v", skew.Round(time.Second)),
			Why:  "if the servers differ from each other too, or the clock is set forward, a lock can expire early", Mend: "run NTP on all servers",
		})
	}
	if c.server.isReplicated() {
		all = append(all, checkup.Unchecked("whether the clocks of all servers agree", "after an election, or through another mongos, a lock expires early by their difference",
			"check NTP on all servers; grace=2s tolerates a difference of 2 s"))
	}
	return append(all, checkup.Slow(trip, lock.DefaultTTL)...), err
}

// checkEngine reports a storage engine that confirms journaled writes without a disk.
func checkEngine(serverStatus bson.Raw) []checkup.Finding {
	if persistent, ok := serverStatus.Lookup("storageEngine", "persistent").BooleanOK(); !ok || persistent {
		return nil
	}
	return []checkup.Finding{{
		Grave: true, What: "the storage engine keeps data only in memory",
		Why: "a restart can lose held locks, and tokens then depend on the clock alone", Mend: "use members with the storage engine wiredTiger",
	}}
}
