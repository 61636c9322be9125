package mongodb

import (
	"context"
	"testing"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// awaitsJournal pauses the thread that flushes the journal. A crash could lose whatever is confirmed meanwhile.
func (s *site) awaitsJournal(t *testing.T) {
	ctx := expect.Context(t)
	c := storeAt(ctx, t, s.app).collection
	_, changes := create(t, c, 2, "held")
	resume := s.pauseJournal(t)
	short, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	if _, err := c.Write(short, changes[:1]); err == nil {
		t.Error("a write was confirmed before the journal was flushed")
	}
	resume()
	_, err := c.Write(ctx, changes[1:])
	expect.OK(t, err)
}

func (s *site) pauseJournal(t *testing.T) (resume func()) {
	t.Helper()
	const failPoint = "pauseJournalFlusherBeforeFlush"
	ctx := expect.Context(t)
	admin := s.shop.Client().Database("admin")
	setMode := func(mode string) (timesEntered int64) {
		reply, err := admin.RunCommand(ctx, bson.D{{Key: "configureFailPoint", Value: failPoint}, {Key: "mode", Value: mode}}).Raw()
		expect.OK(t, err)
		return reply.Lookup("count").AsInt64()
	}
	before := setMode("alwaysOn")
	awaitPause := bson.D{{Key: "waitForFailPoint", Value: failPoint}, {Key: "timesEntered", Value: before + 1}}
	expect.OK(t, admin.RunCommand(ctx, awaitPause).Err())
	return func() { setMode("off") }
}

// converted writes to a replica set that was a standalone server when the store was opened.
func (s *site) converted(t *testing.T) {
	ctx := expect.Context(t)
	url := s.DirectURL("app:s3cret", s.Members[0])
	_, changes := create(t, storeAt(ctx, t, url).collection, 3, "held")
	c := storeAt(ctx, t, url).collection
	c.server = server{}

	_, err := c.Write(ctx, changes[:1])
	wantError(t, "the first write", err, lock.ErrUnavailable, "no longer standalone")
	_, err = c.Write(ctx, changes[1:2])
	expect.OK(t, err)

	for _, secondary := range s.Members[1:] {
		expect.OK(t, secondary.Pause())
		t.Cleanup(func() { expect.OK(t, secondary.Resume()) })
	}
	short, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	if _, err := c.Write(short, changes[2:]); err == nil {
		t.Error("a write was confirmed without a majority")
	}
}
