package mongofence

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"runtime"
	"slices"
	"time"

	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"
	"go.mongodb.org/mongo-driver/v2/mongo/readconcern"
	"go.mongodb.org/mongo-driver/v2/mongo/readpref"

	"github.com/interlock-go/lock/fence"
	"github.com/interlock-go/lock/internal/base/backoff"
	"github.com/interlock-go/lock/internal/base/fencewrite"
)

const (
	// retryTimeout outlasts a transaction that only the server can end, by default within 90 s.
	retryTimeout   = 2 * time.Minute
	cleanupTimeout = 5 * time.Second
	minPause       = 4 * time.Millisecond
	maxPause       = 256 * time.Millisecond
	// maxAborts limits the calls of a function that hides the error which aborts its transaction.
	maxAborts = 10

	labelTransient     = "TransientTransactionError"
	labelUnknownCommit = "UnknownTransactionCommitResult"
)

// writer is one call of Write. It avoids the driver's WithTransaction, whose commits and rollbacks
// have no time limit.
type writer struct {
	session   *mongo.Session
	resource  string   // for errors
	claims    []*claim // that may be registered
	committed bool
	mayBeOpen bool // a commit or rollback may not have reached the server
}

// writerKey finds the writer in the Context of its transaction.
type writerKey struct{}

// run repeats the transaction until it commits or fails for good. lasting outlasts ctx.
// It queues for key at first, and later for the resource of its last conflict.
func (w *writer) run(ctx, lasting context.Context, key queueKey, body func(context.Context) error) error {
	if err := ctx.Err(); err != nil {
		return explain(w.resource, err)
	}
	retrying, cancel := context.WithTimeout(ctx, retryTimeout)
	defer cancel()
	aborts := 0
	pause := backoff.Exponential{Min: minPause, Max: maxPause}
	var turn turn
	defer turn.release()
	err := fmt.Errorf("fence %q: waiting for other writes with this token", w.resource)
	for turn.take(retrying, key) {
		err = w.attempt(ctx, lasting, body)
		w.committed = err == nil
		if errors.Is(err, fence.ErrUnconfirmed) || !hasLabel(err, labelTransient) && !hasCode(err, codeInterrupted) {
			return err
		}
		if hasCode(err, codeNoSuchTransaction) {
			aborts++
		}
		if aborts == maxAborts {
			return fmt.Errorf("fence %q: the server aborted the transaction %d times; the function must return the error of every operation: %w", w.resource, aborts, err)
		}
		// The turn is kept only after a conflict that the rest of the queue would have too.
		switch c := w.conflict(); {
		case c == nil:
			w.yieldIfMarked(retrying)
			turn.release()
		case c.queueKey() != key:
			key = c.queueKey()
			turn.release()
		}
		if !backoff.Sleep(retrying, backoff.Jitter(pause.NextLimit())) {
			break
		}
	}
	return fmt.Errorf("%w: %w", retrying.Err(), err)
}

// conflict returns the claim whose Check conflicted in the last attempt, or nil.
func (w *writer) conflict() *claim {
	for _, c := range w.claims {
		if c.conflicted {
			return c
		}
	}
	return nil
}

// attempt runs one transaction.
//
//go:noinline
func (w *writer) attempt(ctx, lasting context.Context, body func(context.Context) error) error {
	for _, c := range w.claims {
		c.conflicted = false
	}
	settings := options.Transaction().SetReadPreference(readpref.Primary()).SetReadConcern(readconcern.Snapshot()).SetWriteConcern(majority)
	if err := w.session.StartTransaction(settings); err != nil {
		return explain(w.resource, err)
	}
	defer w.rollBack(lasting)
	err := body(mongo.NewSessionContext(context.WithValue(ctx, writerKey{}, w), w.session))
	if err == nil {
		err = explain(w.resource, ctx.Err())
	}
	if err != nil && !w.session.TransactionRunning() {
		return fencewrite.EndedByWrite(w.resource, err)
	}
	if err != nil {
		return err
	}
	return w.commit(lasting)
}

// rollBack leaves it to close if ctx has ended: the driver would drop the transaction unsent.
func (w *writer) rollBack(ctx context.Context) {
	if ctx.Err() != nil || !w.session.TransactionRunning() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, cleanupTimeout)
	defer cancel()
	_ = w.session.AbortTransaction(ctx) // the driver hides the command's error
	w.mayBeOpen = w.mayBeOpen || ctx.Err() != nil
}

// commit asks until it knows the outcome. The server carries out a repeated commit once.
func (w *writer) commit(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, retryTimeout)
	defer cancel()
	pause := backoff.Exponential{Min: minPause, Max: maxPause}
	for {
		err := w.session.CommitTransaction(ctx)
		unknown := hasLabel(err, labelUnknownCommit) || hasCode(err, codeInterrupted) || mongo.IsNetworkError(err) || mongo.IsTimeout(err)
		if err == nil || !unknown && hasLabel(err, labelTransient) {
			return explain(w.resource, err)
		}
		// Without the label, no majority has confirmed the abort: a kill can interrupt that wait too.
		unknown = unknown || hasCode(err, codeNoSuchTransaction)
		if !unknown || !backoff.Sleep(ctx, pause.Next()) {
			w.mayBeOpen = true
			return fencewrite.Unconfirmed(w.resource, err)
		}
	}
}

// calledFromWrite reports whether this goroutine is in the function of a Write. That finds a
// nested call with the outer Context, which would wait for its own caller's transaction.
func calledFromWrite() bool {
	attempt := reflect.ValueOf((*writer).attempt).Pointer()
	var stack [256]uintptr
	return slices.ContainsFunc(stack[:runtime.Callers(0, stack[:])], func(pc uintptr) bool {
		f := runtime.FuncForPC(pc - 1)
		return f != nil && f.Entry() == attempt
	})
}
