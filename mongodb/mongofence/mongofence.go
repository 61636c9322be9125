// Package mongofence makes MongoDB refuse a writer that has lost its lock. It needs
// transactions, and so a replica set or a sharded cluster. The lock may be in any store.
// Package [fence] explains the terms.
//
// While you hold a lock h from [lock.Fenced]:
//
//	err := mongofence.Write(ctx, db, "sku:42", h.Token(), func(ctx context.Context) error {
//		return reserve(ctx, db) // reads and writes with this ctx
//	})
//
// Only operations that get the function's own ctx are in the transaction. With any other
// Context, a write is neither fenced nor rolled back. Use that ctx in one goroutine at a time.
//
// The error is [fence.ErrStale] if there has been a later holder. The tokens are in the
// collection interlock_fence of db, which is created on first use. All writers of a resource
// must pass the same database. The role readWrite is enough.
// The [guide] has the limits.
//
// [guide]: https://github.com/interlock-go/lock/blob/main/docs/fencing.md#what-defeats-a-fence
package mongofence

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"
	"go.mongodb.org/mongo-driver/v2/mongo/readconcern"
	"go.mongodb.org/mongo-driver/v2/mongo/readpref"
	"go.mongodb.org/mongo-driver/v2/mongo/writeconcern"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/fence"
	"github.com/interlock-go/lock/internal/base/fencewrite"
)

// Write calls write in a transaction that begins with [Check], and commits if write returns
// nil. Whatever the client's settings, the transaction reads a snapshot on the primary, and a
// majority confirms it. Writes of one resource run one at a time, also with equal tokens.
// Those with the same client and token wait for each other in the process.
//
// After a conflict or an election, Write rolls back and calls write again, for up to two minutes
// within ctx. So write must have no effect outside the transaction, and must return the driver's
// errors, which it may wrap. A Write or Raise within write returns [lock.ErrInvalid]: use Check.
//
// If ctx ends before the commit, Write rolls back. It waits up to 5 s longer for the answer to a
// commit that was sent, and returns [fence.ErrUnconfirmed] if none comes. So it does if write has
// ended the session's transaction itself, and then fails.
//
// A writer with a greater token ends the transaction instead of waiting for it, if both log in
// as the same user. On a standalone server, Write returns [lock.ErrUnsupported].
func Write(ctx context.Context, db *mongo.Database, resource string, token lock.Token, write func(ctx context.Context) error) error {
	if err := fence.Presentable(resource, token); err != nil {
		return err
	}
	if db == nil || write == nil {
		return fmt.Errorf("fence %q: %w: nil database or function", resource, lock.ErrInvalid)
	}
	if inTransaction(ctx) || calledFromWrite() {
		return fmt.Errorf("fence %q: %w: Write or Raise is nested in a transaction; call Check with that transaction's ctx", resource, lock.ErrInvalid)
	}
	session, err := db.Client().StartSession()
	if err != nil {
		return explain(resource, err)
	}
	lasting, cancel := fencewrite.Outlast(ctx)
	defer cancel()
	w := &writer{session: session, resource: resource}
	defer w.close(ctx)
	first := claim{db: db, resource: resource, token: token}
	return w.run(ctx, lasting, first.queueKey(), func(ctx context.Context) error {
		if err := Check(ctx, db, resource, token); err != nil {
			return err
		}
		return write(ctx)
	})
}

// Raise raises the resource's token in a transaction of its own. Once it returns, no earlier
// holder commits. Call it before you read outside [Write], and then read from the primary.
func Raise(ctx context.Context, db *mongo.Database, resource string, token lock.Token) error {
	return Write(ctx, db, resource, token, func(context.Context) error { return nil })
}

// Check raises the resource's token in the transaction of ctx, and keeps other writers of the
// resource out until that ends. Call it before you read. It returns a [*fence.StaleError] if the
// stored token is greater. Return any error from the transaction's function: that rolls it
// back, and repeats it after a conflict.
//
// Use Check for further resources within [Write], or in [mongo.Session.WithTransaction]. Give
// your own transaction the majority write concern. The next holder cannot end it, so if your
// process stops, it blocks the resource for the server's transactionLifetimeLimitSeconds.
//
// On a sharded cluster, also give it the snapshot read concern. With any other, a read before
// Check can miss an earlier holder's write on another shard, and Check cannot detect that.
func Check(ctx context.Context, db *mongo.Database, resource string, token lock.Token) error {
	if err := fence.Presentable(resource, token); err != nil {
		return err
	}
	session := mongo.SessionFromContext(ctx)
	switch {
	case db == nil:
		return fmt.Errorf("fence %q: %w: nil database", resource, lock.ErrInvalid)
	case !inTransaction(ctx) || session.Client() != db.Client():
		return fmt.Errorf("fence %q: %w: ctx has no transaction of the database's client; pass the ctx that the transaction's function gets", resource, lock.ErrInvalid)
	case ctx.Err() != nil:
		return explain(resource, ctx.Err())
	}
	c := &claim{db: db, resource: resource, token: token}
	if w, ok := ctx.Value(writerKey{}).(*writer); ok && w.session == session {
		var err error
		if c, err = w.register(ctx, c); err != nil {
			return explain(resource, err)
		}
	}
	highest, err := c.raise(ctx)
	if hasCode(err, codeWriteConflict) {
		c.conflicted = true
		if failure := c.endEarlier(ctx); failure != nil && ctx.Err() == nil {
			err = fmt.Errorf("%w; ending earlier holders' transactions failed: %v", err, failure)
		}
		return fmt.Errorf("fence %q: another transaction is writing the resource: %w", resource, err)
	}
	if highest > token {
		return &fence.StaleError{Resource: resource, Presented: token, Highest: highest}
	}
	return explain(resource, err)
}

func inTransaction(ctx context.Context) bool {
	session := mongo.SessionFromContext(ctx)
	return session != nil && session.TransactionRunning()
}

const collectionName = "interlock_fence"

var (
	defaultRegistry = bson.NewRegistry()
	majority        = &writeconcern.WriteConcern{W: "majority", Journal: new(true)}
)

// claim is a token that a transaction presents for a resource.
type claim struct {
	db       *mongo.Database
	resource string
	token    lock.Token

	registered time.Time
	conflicted bool // in the current attempt
	sawEarlier bool // there were registrations with lower tokens
}

// collection has none of the client's settings.
func (c *claim) collection(concern *writeconcern.WriteConcern) *mongo.Collection {
	return c.db.Collection(collectionName, options.Collection().SetRegistry(defaultRegistry).SetBSONOptions(new(options.BSONOptions)).
		SetReadPreference(readpref.Primary()).SetReadConcern(readconcern.Majority()).SetWriteConcern(concern))
}

// raise returns the stored token after the update. An update that changes nothing conflicts with
// nothing. So an equal token changes the count of writes, and a stale one blocks nobody.
func (c *claim) raise(ctx context.Context) (lock.Token, error) {
	// If this command were abandoned, it could begin the transaction after the rollback.
	ctx, cancel := fencewrite.Outlast(ctx)
	defer cancel()
	token := int64(c.token)
	update := bson.A{bson.M{"$set": bson.D{
		{Key: "token", Value: bson.M{"$max": bson.A{"$token", token}}},
		{Key: "writes", Value: bson.M{"$cond": bson.A{bson.M{"$gt": bson.A{"$token", token}}, "$writes", bson.M{"$sum": bson.A{"$writes", int64(1)}}}}},
	}}}
	var stored struct {
		Token int64 `bson:"token"`
	}
	// The resource is stored as bytes, because a collation could treat two names as equal.
	err := c.collection(majority).FindOneAndUpdate(ctx, bson.M{"_id": []byte(c.resource)}, update,
		options.FindOneAndUpdate().SetUpsert(true).SetReturnDocument(options.After)).Decode(&stored)
	return lock.Token(stored.Token), err
}

// Error codes of the server.
const (
	codeUnauthorized      = 13
	codeIllegalOperation  = 20
	codeWriteConflict     = 112
	codeNoSuchTransaction = 251
	codeInterrupted       = 11601 // by killSessions
)

func hasCode(err error, code int) bool {
	e, ok := errors.AsType[mongo.ServerError](err)
	return ok && e.HasErrorCode(code)
}

func hasLabel(err error, label string) bool {
	e, ok := errors.AsType[mongo.LabeledError](err)
	return ok && e.HasErrorLabel(label)
}

// explain wraps the error of one of the fence's own commands.
func explain(resource string, err error) error {
	switch {
	case err == nil:
		return nil
	case hasCode(err, codeIllegalOperation):
		return fmt.Errorf("fence %q: %w: %w; a standalone server has no transactions, but a replica set of one member does", resource, lock.ErrUnsupported, err)
	case hasCode(err, codeUnauthorized):
		return fmt.Errorf("fence %q: the user needs find, insert, update and remove on the collection %s: %w", resource, collectionName, err)
	}
	return fmt.Errorf("fence %q: %w", resource, err)
}
