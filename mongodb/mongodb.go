// Package mongodb keeps locks in a MongoDB collection, with fencing tokens. Importing the package
// lets [lock.Open] take its URLs, and [New] takes your own client instead.
//
//	locker, err := lock.Open(ctx, "mongodb://app:password@db1,db2,db3/shop?replicaSet=rs0")
//	if err != nil {
//		return err
//	}
//	defer locker.Close()
//	return lock.Do(ctx, locker, "report", func(ctx context.Context, _ *lock.Handle) error {
//		return build(ctx) // ctx ends if the lock is lost
//	})
//
// Locks expire by the server's clock. Whatever the URL or the client asks for, the Locker uses the
// primary, journaled majority writes and linearizable reads, so locks survive an election. The user
// needs the actions find, insert, update, listIndexes and createIndex on the collection.
//
// A lock can get a second holder if somebody deletes its document, or if the servers' clocks
// differ or jump forward.
//
// # URL
//
//	mongodb://user:password@host1,host2/database    default database: interlock
//	mongodb+srv://user:password@name/database
//
//	prefix=interlock              see Options.Prefix
//	collection=interlock_lease    see Options.Collection
//
// A URL may also have the options of MongoDB's driver, such as replicaSet, authSource and tls, and
// the parameters of [lock.Open], such as ttl. The TTL is from 1 s to 30 days.
// An option for TLS, such as tlsInsecure, turns it on unless the URL has tls=false.
// Proxies, SSH tunnels and revocation lists are refused. tlsAllowInvalidHostnames also turns OCSP
// off, and a client certificate whose key has a password is read only once.
//
// The manual has the role, limits, maintenance and errors:
// https://github.com/interlock-go/lock/blob/main/docs/backends/mongodb.md
package mongodb

import (
	"context"
	"fmt"

	"go.mongodb.org/mongo-driver/v2/mongo"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/storekit"
)

// Options are the settings of the store.
type Options struct {
	// Collection has the locks, and nothing else: "interlock_lease" if empty. It is created if it
	// is missing.
	Collection string

	// Prefix separates Lockers: they exclude each other only under the same Prefix.
	// "interlock" if empty; at most 128 bytes.
	Prefix string
}

// New returns a Locker that shares the connections and credentials of db's client, but not its
// read preference, concerns, retries or BSON settings. Close leaves the client open. Within ctx, New
// checks the collection and the user's rights: if one is missing, the error is [lock.ErrRefused],
// with the remedy.
//
//	locker, err := mongodb.New(ctx, client.Database("shop"), mongodb.Options{})
func New(ctx context.Context, db *mongo.Database, o Options, opts ...lock.SetupOption) (lock.Locker, error) {
	s, err := NewBackend(ctx, db, o)
	if err != nil {
		return nil, err
	}
	return storekit.NewLocker(s, opts)
}

// NewBackend returns the store behind [New], for [lock.New].
func NewBackend(ctx context.Context, db *mongo.Database, o Options) (driver.Store, error) {
	if ctx == nil || db == nil || db.Client() == nil {
		return nil, fmt.Errorf("mongodb: %w: nil context or database", lock.ErrInvalid)
	}
	if err := o.check(db.Name()); err != nil {
		return nil, fmt.Errorf("mongodb: %w", err)
	}
	s, err := newStore(ctx, &conn{client: db.Client()}, db.Name(), o)
	if err != nil {
		return nil, fmt.Errorf("mongodb: %w", err)
	}
	return s, nil
}
