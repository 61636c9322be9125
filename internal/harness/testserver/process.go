package testserver

import (
	"context"
	"errors"
	"os"
	"time"

	"github.com/interlock-go/lock/internal/harness/child"
)

// process is the host of a server that runs as a child process.
type process struct {
	child.Server
	tempDir string // removed at the end; empty: none
	pidFile string // removed before each start; empty: none
}

func (p *process) start(context.Context) error {
	// After a crash Postgres refuses to start if another process has its old ID.
	if p.pidFile != "" {
		if err := os.Remove(p.pidFile); err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
	}
	return p.Start()
}

func (p *process) pause() error           { return p.Pause() }
func (p *process) resume() error          { return p.Resume() }
func (p *process) kill() error            { return p.Kill() }
func (p *process) stop() error            { return p.Shutdown() }
func (p *process) dispose() error         { return os.RemoveAll(p.tempDir) }
func (p *process) ended() <-chan struct{} { return p.Ended() }
func (p *process) tail() string           { return p.Tail() }

// shutdownTimeout leaves a stock server the time to save its data.
func shutdownTimeout(stock bool) time.Duration {
	if stock {
		return 30 * time.Second
	}
	return 0
}

func unprivileged(name string) (*child.User, error) {
	user, err := child.Unprivileged(name)
	if err != nil {
		return nil, unavailable("%w", err)
	}
	return user, nil
}

// ChildrenOf lists the processes whose parent is pid.
func ChildrenOf(pid int) ([]int, error) { return child.Of(pid) }
