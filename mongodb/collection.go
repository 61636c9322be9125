package mongodb

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"iter"
	"slices"
	"sync/atomic"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/stores/lease"
)

const (
	// keepUntil is the field of the TTL index. No application's document has one of this name.
	keepUntil = "interlockKeepUntil"

	// malformed stands for a record or a version that is no string. Package lease reports it to the
	// callers of this lock only, and "interlock forget" replaces it.
	malformed = "?"

	pageSize     = 500     // documents in one command of List
	maxWriteSize = 8 << 20 // half of what a command may have
)

// Parts of the commands that each acquisition sends, encoded once.
var (
	peekedFields = encode(bson.M{"version": 1, "record": 1, "stamp": 1, "now": "$$NOW"})
	readLocal    = encode(bson.M{"level": "local"})
	newStamp     = encode(bson.M{"stamp": bson.M{"$type": "timestamp"}})
	otherID      = encode(bson.M{"_id": ""})
)

func encode(document bson.M) bson.Raw {
	raw, _ := bson.Marshal(document) // only strings, numbers and booleans
	return raw
}

// collection implements [lease.Backend], [lease.Peeker] and [lease.Lister]. It sends plain commands, to
// which the driver adds no concerns of the client, and which it does not repeat.
type collection struct {
	*conn
	db   *mongo.Database
	name string

	// Open sets these.
	server server
	opened bool

	converted atomic.Bool // the server was standalone at Open, and was not at the last write
}

func (c *collection) namespace() string { return c.db.Name() + "." + c.name }

// command returns a command on the collection. The server takes the first field for its name.
func (c *collection) command(name string, fields bson.M) bson.D {
	command := bson.D{{Key: name, Value: c.name}}
	for key, value := range fields {
		command = append(command, bson.E{Key: key, Value: value})
	}
	return command
}

// run leaves out the session of ctx, whose transaction belongs to the caller.
func (c *collection) run(ctx context.Context, command bson.D) (bson.Raw, error) {
	return c.withGrace(ctx, func(ctx context.Context) (bson.Raw, error) {
		return c.db.RunCommand(mongo.NewSessionContext(ctx, nil), command).Raw()
	})
}

// query is run for a command that returns a cursor.
func (c *collection) query(ctx context.Context, command bson.D) ([]bson.Raw, error) {
	return c.withGrace(ctx, func(ctx context.Context) (all []bson.Raw, err error) {
		ctx = mongo.NewSessionContext(ctx, nil)
		cursor, err := c.db.RunCommandCursor(ctx, command)
		if err == nil {
			err = cursor.All(ctx, &all)
		}
		return all, err
	})
}

// Read is linearizable: the server proves with a majority write that it is still the primary. It
// uses $facet, which gives a result, and so the clock, even if there is no document.
func (c *collection) Read(ctx context.Context, keys []string) ([]lease.Snapshot, error) {
	found, err := c.aggregate(ctx,
		bson.M{"$match": bson.M{"_id": bson.M{"$in": keys}}},
		bson.M{"$facet": bson.M{"found": bson.A{}}},
		bson.M{"$unwind": bson.M{"path": "$found", "preserveNullAndEmptyArrays": true}},
		bson.M{"$replaceWith": bson.M{"$mergeObjects": bson.A{"$found", bson.M{"now": "$$NOW"}}}})
	if err != nil {
		return nil, err
	} else if len(found) == 0 {
		now, err := c.mongosClock(ctx)
		return inOrder(keys, nil, now), err
	}
	return inOrder(keys, found, found[0].Now), nil
}

// mongosClock is for a database that does not exist, on which mongos may run no pipeline at all.
func (c *collection) mongosClock(ctx context.Context) (time.Time, error) {
	reply, err := c.hello(ctx)
	if err != nil {
		return time.Time{}, c.classifyError(err)
	}
	now, ok := reply.Lookup("localTime").TimeOK()
	if !ok || !c.server.isMongos() || !c.opened { // Open has created the database
		return now, c.classifyError(errNoClock)
	}
	return now, nil
}

func (c *collection) hello(ctx context.Context) (bson.Raw, error) {
	return c.run(ctx, bson.D{{Key: "hello", Value: 1}})
}

// Peek reads without that proof, and with a command that costs the server less.
func (c *collection) Peek(ctx context.Context, keys []string) ([]lease.Snapshot, error) {
	var id any = keys[0] // for which the server plans no query
	if len(keys) > 1 {
		id = bson.M{"$in": keys}
	}
	found, err := c.snapshots(ctx, c.command("find", bson.M{"filter": bson.M{"_id": id}, "projection": peekedFields, "readConcern": readLocal}))
	return inOrder(keys, found, time.Unix(0, 0)), err
}

// inOrder returns a snapshot for each key. Those of missing documents have the given time.
func inOrder(keys []string, found []lease.Snapshot, now time.Time) []lease.Snapshot {
	snapshots := make([]lease.Snapshot, len(keys))
	for i, key := range keys {
		snapshots[i].Now = now
		if j := slices.IndexFunc(found, func(s lease.Snapshot) bool { return s.Key == key }); j >= 0 {
			snapshots[i] = found[j]
		}
	}
	return snapshots
}

func (c *collection) aggregate(ctx context.Context, pipeline ...bson.M) ([]lease.Snapshot, error) {
	level := "linearizable"
	if !c.server.isReplicated() { // a standalone server refuses that
		level = "local"
	}
	return c.snapshots(ctx, c.command("aggregate", bson.M{
		"pipeline": pipeline, "cursor": bson.M{"batchSize": pageSize + 1}, "readConcern": bson.M{"level": level},
	}))
}

func (c *collection) snapshots(ctx context.Context, command bson.D) ([]lease.Snapshot, error) {
	documents, err := c.query(ctx, command)
	if err != nil {
		return nil, c.classifyError(err)
	}
	snapshots := make([]lease.Snapshot, len(documents))
	for i, document := range documents {
		if snapshots[i], err = snapshot(document); err != nil {
			return nil, c.classifyError(err)
		}
	}
	return snapshots, nil
}

// snapshot takes the floor of tokens from the stamp of the last write. That is the cluster time,
// which orders the oplog, whatever the members' clocks say. The clock counts too, so that tokens
// keep growing after a restore.
func snapshot(document bson.Raw) (s lease.Snapshot, err error) {
	now, ok := document.Lookup("now").TimeOK()
	if !ok {
		return s, errNoClock
	}
	seconds, increment, _ := document.Lookup("stamp").TimestampOK()
	s.Now, s.Floor = now, max(int64(seconds)*1e6+int64(increment), now.Unix()*1e6)
	s.Key, _ = document.Lookup("_id").StringValueOK()
	s.Version, _ = document.Lookup("version").StringValueOK()
	if s.Data, ok = document.Lookup("record").StringValueOK(); s.Key != "" && (!ok || s.Version == "") {
		s.Version, s.Data = cmp.Or(s.Version, malformed), malformed
	}
	return s, nil
}

// List reads a page at a time, and keeps no cursor open while it yields.
func (c *collection) List(ctx context.Context, prefix string) iter.Seq2[lease.Snapshot, error] {
	return func(yield func(lease.Snapshot, error) bool) {
		for from := prefix; ; {
			page, err := c.aggregate(ctx,
				bson.M{"$match": bson.M{"_id": bson.M{"$gte": from, "$lt": prefix + "\x7f"}}},
				bson.M{"$sort": bson.M{"_id": 1}}, bson.M{"$limit": pageSize}, bson.M{"$set": bson.M{"now": "$$NOW"}})
			if err != nil {
				yield(lease.Snapshot{}, err)
				return
			}
			for _, s := range page {
				if !yield(s, nil) {
					return
				}
			}
			if len(page) < pageSize {
				return
			}
			from = page[len(page)-1].Key + " " // all bytes of a key are between ! and ~
		}
	}
}

// statement returns the update for a change. A reply only counts the updates that matched, but it
// lists those that failed. So each is an upsert whose insert must fail: that of a create if the
// document exists, and any other because it changes _id.
func statement(change *lease.Change, version string) bson.M {
	update := bson.M{
		"$set":         bson.M{"version": version, "record": change.Data, keepUntil: change.KeepUntil},
		"$currentDate": newStamp,
	}
	if change.Version != "" {
		update["$setOnInsert"] = otherID
	}
	var expected any = change.Version
	if expected == malformed {
		expected = bson.M{"$not": bson.M{"$gt": ""}}
	}
	return bson.M{"q": bson.M{"_id": change.Key, "version": expected}, "u": update, "upsert": true}
}

// Write sends one command. Changes that do not fit count as conflicts, so the next call has them.
func (c *collection) Write(ctx context.Context, changes []lease.Change) ([]lease.Receipt, error) {
	receipts := make([]lease.Receipt, len(changes))
	concern, assumesStandalone := unconfirmed, false // a create takes no lock
	var statements []bson.M
	for i, size := 0, 0; i < len(changes) && size < maxWriteSize; i++ {
		receipts[i].Version = rand.Text()
		statements = append(statements, statement(&changes[i], receipts[i].Version))
		if size += len(changes[i].Data); changes[i].Version != "" {
			concern, assumesStandalone = c.durableConcern()
		}
	}
	reply, err := c.run(ctx, c.command("update", bson.M{"updates": statements, "ordered": false, "writeConcern": concern}))
	failed, partly := errors.AsType[mongo.WriteException](err)
	if partly {
		reply = failed.Raw
	} else if err != nil {
		return nil, c.classifyError(err)
	}
	converted := !c.server.isReplicated() && isFromReplicatedServer(reply)
	c.converted.Store(converted)
	if converted && assumesStandalone {
		return nil, errConverted
	}
	if failed.WriteConcernError != nil {
		return nil, fmt.Errorf("%w: no majority has confirmed the write: %w", lock.ErrUnavailable, err)
	}
	if n, _ := reply.Lookup("n").AsInt64OK(); int(n)+len(failed.WriteErrors) != len(statements) {
		return nil, fmt.Errorf("%w: the server has answered %d of %d updates", lock.ErrUnavailable, int(n)+len(failed.WriteErrors), len(statements))
	}
	for _, e := range failed.WriteErrors {
		switch e.Code {
		case codeImmutableField, codeDuplicateKey:
			receipts[e.Index] = lease.Receipt{}
		case codeValidationFailure:
			receipts[e.Index] = lease.Receipt{Err: c.classifyError(e)}
		default: // as when mongos has lost a shard, which may have applied the update
			return nil, fmt.Errorf("%w: %w", lock.ErrUnavailable, e)
		}
	}
	return receipts, nil
}
