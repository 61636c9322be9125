package fencing

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/storekit/errclass"
)

// Mode says how a transaction locks the token's row.
type Mode int

const (
	// Exclusive raises the token.
	Exclusive Mode = iota
	// Transferable is Exclusive in the user's own transaction, which another goroutine may finish.
	// So this goroutine's next call is not nested in it, and waits for it like any other.
	Transferable
	// Shared needs the token to be stored already. Two transactions that share the row would
	// deadlock if both went on to raise it.
	Shared
	// optimistic is Shared through postgresCombined. That can fail where Shared would not, for lack
	// of a right or a table, so it is only for a transaction that can begin again.
	optimistic
)

var errNotRaised = fmt.Errorf("%w: the token has not been raised; call Raise once before CheckShared, outside the transaction", lock.ErrInvalid)

// serializationFailure is how Postgres, above READ COMMITTED, refuses to lock a row that has
// changed since the transaction began.
const serializationFailure = "40001"

// maxAttempts limits how often WriteShared begins again before it has called its function.
const maxAttempts = 32

// raise is an attempt to raise a token, for which other goroutines wait.
type raise struct {
	done      chan struct{}
	succeeded bool
}

// raising has the raises in progress, by callKey.
var raising sync.Map

// WriteShared calls write at most once, in a Shared transaction, and raises the token first if
// necessary. transact runs a function in a fenced transaction on pool.
func WriteShared[Tx any](ctx context.Context, t Table, pool any, resource string, token lock.Token, write func(Tx) error, transact func(Mode, func(Tx) error) error) error {
	key := callKey{pool: poolKey(pool), table: t.Name, resource: resource, token: token}
	mode := optimistic
	for attempt := 1; ; attempt++ {
		called := false
		err := transact(mode, func(tx Tx) error {
			called = true
			return write(tx)
		})
		if called || attempt == maxAttempts {
			return err
		}
		if mode == optimistic && strings.HasPrefix(errclass.SQLState(err), "42") { // the class of those failures
			mode = Shared
			continue
		}
		if errors.Is(err, errNotRaised) {
			err = raiseOnce(ctx, key, transact)
		}
		if err != nil && errclass.SQLState(err) != serializationFailure {
			return err
		}
	}
}

// raiseOnce raises the token, or waits for the goroutine that does. A second raise would wait
// for the writers that the first has let in, and hold up all others meanwhile.
func raiseOnce[Tx any](ctx context.Context, key callKey, transact func(Mode, func(Tx) error) error) error {
	own := &raise{done: make(chan struct{})}
	for {
		other, busy := raising.LoadOrStore(key, own)
		if !busy {
			break
		}
		select {
		case <-other.(*raise).done:
			if other.(*raise).succeeded {
				return nil
			}
		case <-ctx.Done():
			return fmt.Errorf("fence %q: %w", key.resource, ctx.Err())
		}
	}
	defer close(own.done)
	defer raising.Delete(key)
	nothing := func(Tx) error { return nil }
	err := transact(Shared, nothing) // another raise may have ended since the caller's attempt
	if errors.Is(err, errNotRaised) {
		err = transact(Exclusive, nothing)
	}
	own.succeeded = err == nil
	return err
}
