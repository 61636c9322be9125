//go:build unix

package main

import (
	"context"
	"errors"
	"time"

	"github.com/interlock-go/lock"
)

// protection says how a sale guards its read and write of the stock.
type protection struct {
	name string
	safe bool // it never oversells, however long a seller is paused

	lock          bool // hold a lock
	recheck       bool // before the write, check that the lock is still held
	token         bool // the storage refuses a write with an older fencing token
	fenceFirst    bool // give the storage the token before the read
	compareAndSet bool // write only if the stock is unchanged; this suffices for a single value
}

var protections = []protection{
	{name: "no lock"},
	{name: "a lock", lock: true},
	{name: "a lock, checked again before the write", lock: true, recheck: true},
	{name: "a fencing token, checked only by the write", lock: true, token: true},
	{name: "a fencing token, checked before the read", lock: true, token: true, fenceFirst: true, safe: true},
	{name: "no lock, but compare-and-set on one value", compareAndSet: true, safe: true},
}

var (
	errSoldOut = errors.New("sold out")
	errRefused = errors.New("the write was refused")
)

// ttl is short, so that a paused seller's lock expires soon.
var ttl = time.Second

// sellOne reads the stock, and writes it back one lower. The process may be paused in beforeWrite.
func (p protection) sellOne(ctx context.Context, locker lock.Locker, stock storage, beforeWrite func()) error {
	var held *lock.Handle
	var token lock.Token
	if p.lock {
		opts := []lock.Option{lock.TTL(max(ttl, locker.Guarantees().MinTTL))}
		if p.token {
			opts = append(opts, lock.WithToken())
		}
		var err error
		if held, err = locker.Acquire(ctx, "interlock-demo-stock", opts...); err != nil {
			return err
		}
		defer held.Release(ctx) // fails if the lock has expired, which the table shows
		token, _ = held.Token()
	}
	if p.fenceFirst {
		// Without this, the previous holder could still write between our read and our write.
		if err := stock.raiseToken(ctx, token); err != nil {
			return err
		}
	}

	n, err := stock.read(ctx)
	if err != nil {
		return err
	}
	if n <= 0 {
		return errSoldOut
	}
	if p.recheck && held.Err() != nil { // no help: the pause can come right after the check
		return errRefused
	}

	beforeWrite()
	switch {
	case p.token:
		return stock.writeFenced(ctx, token, n-1)
	case p.compareAndSet:
		return stock.compareAndSet(ctx, n, n-1)
	default:
		return stock.write(ctx, n-1)
	}
}
