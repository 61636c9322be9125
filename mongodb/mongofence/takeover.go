package mongofence

import (
	"context"
	"fmt"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/writeconcern"

	"github.com/interlock-go/lock"
)

// A client cannot give its transaction a timeout, but a user may kill its own sessions. So the
// next holder ends the transaction of a paused one. The driver pools sessions, and a kill may
// arrive late, so it must never name a session that goes back to the pool:
//
//  1. Before it raises a token, a Write registers its session, outside the transaction.
//  2. After a conflict, a writer marks the registrations with lower tokens, and kills the
//     sessions of those that are marked.
//  3. A Write returns its session to the pool only if it has deleted its registrations unmarked.
//     Otherwise the session is never used again, and expires on the server.
//
// A majority confirms marks and deletions, so that no election undoes them. Fencing itself relies
// only on the token's document.

// registration is the _id of a document. Its index sorts by these fields, in this order.
type registration struct {
	Resource []byte   `bson:"resource"`
	Token    int64    `bson:"token"`
	Session  bson.Raw `bson:"session,omitempty"`
}

func (c *claim) registration(token lock.Token, session bson.Raw) registration {
	return registration{[]byte(c.resource), int64(token), session}
}

// earlier is the range of the resource's registrations with lower tokens.
func (c *claim) earlier() bson.M {
	return bson.M{"$gt": c.registration(0, nil), "$lt": c.registration(c.token, nil)}
}

func withoutSession(ctx context.Context) context.Context { return mongo.NewSessionContext(ctx, nil) }

// register registers c and returns it, or returns an equal claim that is registered already. The
// insert also creates the collection, which within a transaction would block other resources.
func (w *writer) register(ctx context.Context, c *claim) (*claim, error) {
	for _, old := range w.claims {
		if old.queueKey() == c.queueKey() {
			return old, nil
		}
	}
	c.registered = time.Now()
	w.claims = append(w.claims, c)
	// An election that undoes the insert also ends the transaction.
	_, err := c.collection(writeconcern.W1()).InsertOne(withoutSession(ctx), bson.M{"_id": c.registration(c.token, w.session.ID())})
	return c, err
}

// endEarlier ends the transactions of the resource's earlier holders.
func (c *claim) endEarlier(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(withoutSession(ctx), cleanupTimeout)
	defer cancel()
	marked, err := c.collection(writeconcern.W1()).UpdateMany(ctx, bson.M{"_id": c.earlier()}, bson.M{"$set": bson.M{"ended": true}})
	if err != nil || marked.MatchedCount == 0 {
		return err
	}
	c.sawEarlier = true
	// This reads only the marks that a majority has. The next conflict finds the others.
	var sessions []bson.Raw
	err = c.collection(majority).Distinct(ctx, "_id.session", bson.M{"_id": c.earlier(), "ended": true}).Decode(&sessions)
	if err != nil || len(sessions) == 0 { // an empty list would kill all of the user's sessions
		return err
	}
	command, err := bson.Marshal(bson.M{"killSessions": sessions})
	if err != nil {
		return fmt.Errorf("list sessions: %w", err)
	}
	return c.db.Client().Database("admin").RunCommand(ctx, bson.Raw(command)).Err()
}

// yieldIfMarked finds out whether a later holder is the reason why an attempt failed.
func (w *writer) yieldIfMarked(ctx context.Context) {
	ctx, cancel := context.WithTimeout(withoutSession(ctx), turnTimeout)
	defer cancel()
	for _, c := range w.claims {
		marked, err := c.collection(majority).CountDocuments(ctx, bson.M{"_id": c.registration(c.token, w.session.ID()), "ended": true})
		if err == nil && marked > 0 {
			w.yield()
			return
		}
	}
}

// yield pauses the queues of all of w's resources: the Writes in each may check the marked one.
func (w *writer) yield() {
	for _, c := range w.claims {
		requestYield(c.queueKey(), c.registered)
	}
}

// close deletes the registrations and gives up the session. It waits for that only within ctx.
func (w *writer) close(ctx context.Context) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		ctx := withoutSession(context.WithoutCancel(ctx))
		w.rollBack(ctx)
		if w.mayBeOpen && !w.committed { // the next holder needs the registrations to end it
			return
		}
		ctx, cancel := context.WithTimeout(ctx, cleanupTimeout)
		defer cancel()
		if w.unregister(ctx) {
			w.session.EndSession(ctx)
		}
	}()
	select {
	case <-done:
	case <-ctx.Done():
	}
}

// unregister reports whether the session is safe from kills. A registration that it fails to
// delete does no harm.
func (w *writer) unregister(ctx context.Context) (safe bool) {
	safe = true
	for _, c := range w.claims {
		var deleted struct {
			Ended bool `bson:"ended"`
		}
		err := c.collection(majority).FindOneAndDelete(ctx, bson.M{"_id": c.registration(c.token, w.session.ID())}).Decode(&deleted)
		safe = safe && err == nil && !deleted.Ended
		if deleted.Ended {
			w.yield()
		}
		if w.committed && c.sawEarlier { // they are stale now, and their processes may be dead
			_, _ = c.collection(writeconcern.W1()).DeleteMany(ctx, bson.M{"_id": c.earlier()})
		}
	}
	return safe
}
