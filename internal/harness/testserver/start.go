package testserver

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

const (
	startTimeout = 2 * time.Minute // for a server, also on a busy machine
	pullTimeout  = 5 * time.Minute // for an image
)

var errPortTaken = errors.New("port already in use")

// A starter starts a server S with options O. It leaves nothing behind if it fails.
type starter[O, S any] func(context.Context, O) (*S, error)

// startServer tries each way in turn, until one has the server.
func startServer[O, S any](ctx context.Context, name string, o O, starters map[way]starter[O, S]) (*S, error) {
	try, err := ways()
	if err != nil {
		return nil, err
	}
	var reasons []error
	for _, w := range try {
		timeout := startTimeout
		if w == wayContainer {
			timeout += pullTimeout
		}
		s, err := retryPorts(ctx, timeout, o, starters[w])
		switch {
		case err == nil:
			return s, nil
		case !errors.Is(err, ErrNone):
			return nil, fmt.Errorf("start %s (%s): %w", name, w, err)
		}
		reasons = append(reasons, err)
	}
	return nil, noneOf(reasons)
}

// retryPorts calls start again if another program bound a port between freePort and the
// server's start.
func retryPorts[O, S any](ctx context.Context, timeout time.Duration, o O, start starter[O, S]) (s *S, err error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for range 5 {
		if s, err = start(ctx, o); !errors.Is(err, errPortTaken) {
			break
		}
	}
	return s, err
}

// portTaken reports whether a server's log or an engine's error tells of a failed bind.
func portTaken(text string) bool {
	text = strings.ToLower(text)
	return slices.ContainsFunc(
		[]string{"address already in use", "failed listening on port", "could not bind", "port is already allocated", "ports are not available"},
		func(sign string) bool { return strings.Contains(text, sign) })
}

// awaitReady polls until probe succeeds or the server exits.
func awaitReady(ctx context.Context, h host, addr string, probe func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	ended := h.ended()
	poll := time.NewTicker(10 * time.Millisecond)
	defer poll.Stop()
	// A starting server may leave a probe unanswered, so the timeout starts short.
	timeout := time.Second
	for {
		began := time.Now()
		probeCtx, cancel := context.WithTimeout(ctx, timeout)
		err := probe(probeCtx)
		cancel()
		if err == nil {
			return nil
		}
		if time.Since(began) >= timeout {
			timeout += time.Second
		}
		select {
		case <-ended:
			log := h.tail()
			if portTaken(log) {
				return fmt.Errorf("%s: %w", addr, errPortTaken)
			}
			return fmt.Errorf("the server on %s exited during startup: %s", addr, log)
		case <-ctx.Done():
			return fmt.Errorf("the server on %s is not ready (%w): %w; its log: %s", addr, err, context.Cause(ctx), h.tail())
		case <-poll.C:
		}
	}
}
