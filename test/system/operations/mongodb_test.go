//go:build linux

package operations

import (
	"context"
	"fmt"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/test/internal/catalog"
)

func init() {
	all, single, set := onPage("mongodb"), named("mongodb"), named("mongodb-replica-set")
	cuttable := catalog.Options{Cuttable: true}
	byName := catalog.Options{TLS: true} // only then do the members announce host names
	define(
		Action{Operation: Restart, On: set, Takes: 100 * time.Second, Do: restartEach},
		Action{Operation: Restart, Variant: "crash", On: single, Takes: 30 * time.Second, Do: mongoCrash},
		Action{Operation: Restart, Variant: "crash", On: set, Takes: 50 * time.Second, Do: mongoCrash},
		Action{Operation: Switchover, On: set, Takes: 40 * time.Second, Do: func(c *Cell) { mongoStepDown(c); checkService(c) }},
		Action{Operation: Failover, On: set, Takes: time.Minute, Routed: true, Options: cuttable, Do: mongoCutOffPrimary},
		Action{Operation: NewMember, On: set, Takes: time.Minute, Do: mongoReplacePrimary},
		Action{Operation: CannotServe, Variant: "fsync-lock", On: all, Takes: 40 * time.Second, Do: mongoLockForBackup},
		Action{Operation: StoreFull, On: set, Takes: time.Minute, Do: mongoBlockWrites},
		Action{Operation: DNSOutage, On: set, Takes: longOutage + 30*time.Second, Routed: true, Options: byName, Prepare: requireTLS, Do: failDNS},
		Action{Operation: NameMoves, On: set, Takes: time.Minute, Routed: true, Options: byName, Prepare: requireTLS, Do: moveNames},
		Action{Operation: NewPassword, On: all, Takes: 30 * time.Second, Do: mongoAddUser},
		Action{Operation: NewPassword, Variant: "same-user", On: single, Takes: 30 * time.Second, Do: mongoChangePassword},
		Action{Operation: NewPassword, Variant: "role-revoked", On: single, Takes: 40 * time.Second, Do: mongoRevokeRole},
		Action{Operation: OpenTransaction, On: set, Takes: 40 * time.Second, Do: mongoOpenTransaction},
		Action{Operation: Migration, On: all, Takes: 30 * time.Second, Do: mongoMigrate},
	)
	const poolCleared = "A new connection cannot log in with the old password, and MongoDB's driver then closes the open ones too. Rotate to a second user instead."
	except(
		Exception{
			On: set, In: []Operation{Failover, SilentMember}, Outcome: LocksLost, Maybe: true,
			Because: "A replica set can take more than 20 s to replace a silent primary, and confirms no renewal meanwhile. Use a TTL of a minute.",
		},
		Exception{
			On: set, In: []Operation{StoreFull}, Outcome: LocksLost,
			Because: "A renewal is a write, and a replica set that blocks writes to protect its disk accepts none.",
		},
		Exception{On: single, In: []Operation{NewPassword}, Variants: []string{"same-user"}, Outcome: LocksLost, Maybe: true, Because: poolCleared},
		Exception{On: single, In: []Operation{NewPassword}, Variants: []string{"same-user"}, Outcome: Refused, Maybe: true, Because: poolCleared},
		Exception{
			On: single, In: []Operation{NewPassword}, Variants: []string{"role-revoked"}, Outcome: Refused,
			Because: "MongoDB checks the role with each command, also on open connections. Revoke it after the last deploy.",
		},
	)
	lacks(single, "There is only one server.", Switchover, Failover, NewMember)
	lacks(single, "A standalone server has no transactions, and cannot be set to block writes when its disk fills up.", OpenTransaction, StoreFull)
	lacks(all, "These set-ups have no shards, and a login by password does not expire.", Resharding, TokenExpires)
}

func mongoOf(c *Cell) *catalog.MongoDB { return c.Store.Admin.(*catalog.MongoDB) }

// mongoRun sends a command in JSON to the primary, as the administrator.
func mongoRun(c *Cell, database, format string, args ...any) {
	c.Helper()
	_, err := mongoOf(c).Run(c.Bounded(), database, fmt.Sprintf(format, args...))
	c.Must(err)
}

// mongoPrimary waits until one of these members, or of all, is the primary.
func mongoPrimary(c *Cell, among ...*testserver.Member) *testserver.Member {
	c.Helper()
	m, err := mongoOf(c).Primary(c.Bounded(), among...)
	c.Must(err)
	c.Note("%s is the primary", m.Addr())
	return m
}

func mongoCrash(c *Cell) {
	m := mongoPrimary(c)
	c.Must(m.Kill())
	if others := mongoOf(c).Others(m); len(others) > 0 {
		killed := time.Now()
		mongoPrimary(c, others...)
		c.AllowLossIfLong("the election", time.Since(killed))
		checkService(c)
	}
	c.Must(m.Restart())
}

// mongoStepDown returns the former primary.
func mongoStepDown(c *Cell) *testserver.Member {
	old := mongoPrimary(c)
	mongoRun(c, "admin", `{"replSetStepDown": 60}`)
	mongoPrimary(c, mongoOf(c).Others(old)...)
	return old
}

// mongoCutOffPrimary parts the primary from the other members. Clients still reach it.
func mongoCutOffPrimary(c *Cell) {
	old := mongoPrimary(c)
	heal := mongoOf(c).CutOff(old)
	mongoPrimary(c, mongoOf(c).Others(old)...)
	checkService(c)
	heal()
}

// mongoReplacePrimary leaves the URLs as they are: they name a member that is gone, and lack the new one.
func mongoReplacePrimary(c *Cell) {
	db := mongoOf(c)
	added, err := db.AddMember(c.Bounded())
	c.Must(err)
	old := mongoPrimary(c)
	c.Await("the new member to win an election", func() bool { // it loses while it lacks the latest write
		_, err := db.RunOn(c.Bounded(), added, "admin", `{"replSetStepUp": 1}`)
		return err == nil
	})
	mongoPrimary(c, added)
	c.Must(db.RemoveMember(c.Bounded(), old))
	checkService(c)
}

// mongoLockForBackup makes all writes wait, as before a snapshot of the disk.
func mongoLockForBackup(c *Cell) {
	m := mongoPrimary(c)
	admin := mongoClient(c, mongoOf(c).AdminURL()).Database("admin") // a new login may have to wait too
	c.Must(admin.RunCommand(c.Bounded(), bson.D{{Key: "fsync", Value: 1}, {Key: "lock", Value: true}}).Err())
	c.Note("%s is locked", m.Addr())
	time.Sleep(shortOutage)
	c.Must(admin.RunCommand(c.Bounded(), bson.M{"fsyncUnlock": 1}).Err())
}

// mongoBlockWrites rejects the writes of users for longer than the TTL.
func mongoBlockWrites(c *Cell) {
	mongoRun(c, "admin", `{"setUserWriteBlockMode": 1, "global": true, "reason": "DiskUseThresholdExceeded"}`)
	time.Sleep(lock.DefaultTTL + time.Second)
	mongoRun(c, "admin", `{"setUserWriteBlockMode": 1, "global": false, "reason": "DiskUseThresholdExceeded"}`)
}

func mongoAddUser(c *Cell) {
	const user, password = catalog.User + "2", catalog.Password + "2"
	mongoRun(c, testserver.MongoDatabase, `{"createUser": %q, "pwd": %q, "roles": ["interlock"]}`, user, password)
	replaceInURLs(c, catalog.User+":"+catalog.Password, user+":"+password)
	checkService(c)
}

func mongoChangePassword(c *Cell) {
	mongoRun(c, testserver.MongoDatabase, `{"updateUser": %q, "pwd": %q}`, catalog.User, catalog.Password+"2")
	replaceInURLs(c, catalog.Password, catalog.Password+"2")
	checkService(c)
}

// mongoRevokeRole gives the role back before a lock can expire.
func mongoRevokeRole(c *Cell) {
	mongoRun(c, testserver.MongoDatabase, `{"revokeRolesFromUser": %q, "roles": ["interlock"]}`, catalog.User)
	time.Sleep(shortOutage)
	mongoRun(c, testserver.MongoDatabase, `{"grantRolesToUser": %q, "roles": ["interlock"]}`, catalog.User)
}

// mongoClient returns a client that ends with the cell.
func mongoClient(c *Cell, url string) *mongo.Client {
	client, err := mongo.Connect(options.Client().ApplyURI(url))
	c.Must(err)
	c.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), awaitTimeout)
		defer cancel()
		c.Must(client.Disconnect(ctx))
	})
	return client
}

// mongoOpenTransaction reads the locks and writes another collection in a transaction.
func mongoOpenTransaction(c *Cell) {
	db := mongoClient(c, mongoOf(c).AdminURL()).Database(testserver.MongoDatabase)
	session, err := db.Client().StartSession()
	c.Must(err)
	ctx := mongo.NewSessionContext(c.Bounded(), session)
	defer session.EndSession(ctx)
	c.Must(session.StartTransaction())
	c.Must(db.Collection("interlock_lease").FindOne(ctx, bson.M{}).Err())
	_, err = db.Collection("orders").InsertOne(ctx, bson.M{"item": "tea"})
	c.Must(err)
	checkService(c)
	c.Must(session.CommitTransaction(ctx))
}

// mongoMigrate rebuilds a collection of the application, in the database of the locks.
func mongoMigrate(c *Cell) {
	const db = testserver.MongoDatabase
	mongoRun(c, db, `{"insert": "orders", "documents": [{"item": "tea"}]}`)
	mongoRun(c, db, `{"aggregate": "orders", "pipeline": [{"$set": {"count": 1}}, {"$out": "new_orders"}], "cursor": {}}`)
	mongoRun(c, db, `{"createIndexes": "new_orders", "indexes": [{"key": {"item": 1}, "name": "item"}]}`)
	mongoRun(c, db, `{"collMod": "new_orders", "validator": {"item": {"$type": "string"}}}`)
	mongoRun(c, "admin", `{"renameCollection": "%s.new_orders", "to": "%[1]s.orders", "dropTarget": true}`, db)
	checkService(c)
}
