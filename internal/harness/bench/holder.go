package bench

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/child"
)

// holderEnv tells a process that it is a holder.
const holderEnv = "INTERLOCK_BENCH_HOLDER"

// holderTask comes on standard input, since the URL may have a password.
type holderTask struct {
	URL  string        `json:"url"`
	Name string        `json:"name"`
	TTL  time.Duration `json:"ttl"`
}

// holderReply is the line that a holder prints once it has the lock, or has failed.
type holderReply struct {
	Err *string `json:"holder_error"`
}

// Holder returns at once, unless [Measure] has started this process to be killed. Then it holds a
// lock, and never returns. A program that calls Measure must call Holder first.
func Holder() {
	if os.Getenv(holderEnv) == "" {
		return
	}
	reply := holderReply{Err: new("")}
	if err := hold(); err != nil {
		reply.Err = new(err.Error())
	}
	if json.NewEncoder(os.Stdout).Encode(reply) == nil {
		_, _ = io.Copy(io.Discard, os.Stdin) // until the parent ends
	}
	os.Exit(1)
}

func hold() error {
	var task holderTask
	if err := json.NewDecoder(os.Stdin).Decode(&task); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	l, err := lock.Open(ctx, task.URL, lock.TTL(task.TTL), noWarnings)
	if err == nil {
		_, err = l.Acquire(ctx, task.Name)
	}
	return err
}

// startHolder starts a process that holds a lock until kill crashes it.
func startHolder(ctx context.Context, task holderTask) (kill func() error, err error) {
	replies := make(chan string, 1)
	p, err := child.Start(child.Self(holderEnv+"=1"), func(line []byte) bool {
		var reply holderReply
		if json.Unmarshal(line, &reply) != nil || reply.Err == nil { // a package's init may print
			return false
		}
		replies <- *reply.Err
		return true
	})
	if err != nil {
		return nil, fmt.Errorf("start a holder: %w", err)
	}
	_ = p.Tell(task) // fails only if it has ended
	select {
	case text := <-replies:
		if text == "" {
			return func() error { p.Kill(); return nil }, nil
		}
		err = errors.New(text)
	case <-p.Ended():
		err = errors.New(p.Why())
	case <-ctx.Done():
		err = context.Cause(ctx)
	}
	p.Kill()
	return nil, fmt.Errorf("start a holder: %w", err)
}
