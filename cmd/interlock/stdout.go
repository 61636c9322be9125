package main

import (
	"context"
	"errors"
	"io"
	"os"
	"sync/atomic"

	"github.com/interlock-go/lock/cmd/interlock/internal/report"
	"github.com/interlock-go/lock/internal/base/await"
	"github.com/interlock-go/lock/internal/base/escape"
)

var errStuckReader = errors.New("standard output is not being read")

// stdout is standard output for results. It escapes control characters, so each write must have
// whole characters. It waits for a reader such as a pager without a limit, until a signal asks
// interlock to end. So do not hold a lock while you write to it.
type stdout struct {
	signaled context.Context //nolint:containedctx // Write takes none
	stuck    atomic.Bool
}

func (s *stdout) Write(p []byte) (int, error) {
	if s.stuck.Load() {
		return 0, errStuckReader
	}
	ctx, cancel := await.OutliveBy(s.signaled, report.StallTimeout)
	defer cancel()
	if err := writeStdout(ctx, string(p)); err != nil {
		s.stuck.Store(ctx.Err() != nil)
		return 0, err
	}
	return len(p), nil
}

// writeStdout returns when text is written, or ctx has ended.
func writeStdout(ctx context.Context, text string) error {
	err := await.Err(ctx, func() error {
		_, err := io.WriteString(os.Stdout, escape.TerminalText(text))
		return err
	})
	if err != nil && ctx.Err() != nil {
		return errStuckReader
	}
	return err
}
