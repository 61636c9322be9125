package locktest

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/fence"
)

// Fence does in memory what package fence does in a database, and returns the same errors. Use it in
// a fake of your repository. The zero value is ready, and its methods may be called concurrently.
type Fence struct {
	mu      sync.Mutex
	highest map[string]lock.Token
	writing map[string]chan struct{} // closed when the resource's write has returned
}

// maxWriteTime limits the wait for another write, as the database's idle timeout does.
const maxWriteTime = 5 * time.Second

// Write raises the resource's token and calls write, as [fence.SQL.Write] does. It returns a
// [*fence.StaleError] instead if it has seen a greater token. If write fails, the token stays as it
// was, but nothing undoes what write has changed.
//
// Writes of one resource run one at a time, and return lock.ErrInvalid after a wait of 5 s. So
// pause a holder before its Write, not inside it.
func (f *Fence) Write(ctx context.Context, resource string, token lock.Token, write func() error) error {
	return f.WriteAll(ctx, map[string]lock.Token{resource: token}, write)
}

// Raise only raises the resource's token, as [fence.SQL.Raise] does.
func (f *Fence) Raise(ctx context.Context, resource string, token lock.Token) error {
	return f.Write(ctx, resource, token, func() error { return nil })
}

// WriteAll is Write for several resources, as [fence.SQL.WriteAll] is.
func (f *Fence) WriteAll(ctx context.Context, tokens map[string]lock.Token, write func() error) error {
	if len(tokens) == 0 {
		return fmt.Errorf("fence: %w: the map of tokens is empty", lock.ErrNoToken)
	}
	resources := slices.Sorted(maps.Keys(tokens))
	for _, resource := range resources {
		if err := fence.Presentable(resource, tokens[resource]); err != nil {
			return err
		}
	}
	if write == nil {
		return fmt.Errorf("fence %q: %w: nil function", resources[0], lock.ErrInvalid)
	}
	for _, resource := range resources {
		highest, err := f.begin(ctx, resource)
		if err != nil {
			return fmt.Errorf("fence %q: %w", resource, err)
		}
		defer f.end(resource)
		if tokens[resource] < highest {
			return &fence.StaleError{Resource: resource, Presented: tokens[resource], Highest: highest}
		}
	}
	if err := write(); err != nil {
		return err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	maps.Copy(f.highest, tokens)
	return nil
}

// begin waits until no other call writes the resource, and returns its token.
func (f *Fence) begin(ctx context.Context, resource string) (lock.Token, error) {
	for ctx.Err() == nil {
		highest, otherWrite := f.tryBegin(resource)
		if otherWrite == nil {
			return highest, nil
		}
		select {
		case <-otherWrite:
		case <-ctx.Done():
		case <-time.After(maxWriteTime):
			return 0, fmt.Errorf("%w: nested call, or another write of the resource has taken %v", lock.ErrInvalid, maxWriteTime)
		}
	}
	return 0, ctx.Err()
}

func (f *Fence) tryBegin(resource string) (highest lock.Token, otherWrite <-chan struct{}) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.writing == nil {
		f.writing = make(map[string]chan struct{})
		f.highest = make(map[string]lock.Token)
	}
	if done, ok := f.writing[resource]; ok {
		return 0, done
	}
	f.writing[resource] = make(chan struct{})
	return f.highest[resource], nil
}

func (f *Fence) end(resource string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	close(f.writing[resource])
	delete(f.writing, resource)
}
