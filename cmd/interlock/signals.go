package main

import (
	"context"
	"os"
	"os/signal"

	"github.com/interlock-go/lock/cmd/interlock/internal/supervise"
)

// notify is a variable for tests in virtual time, where package signal does not work.
var notify = signal.Notify

// signaled ends when a signal has ended a context of interruptible.
var signaled, noteSignal = context.WithCancel(context.Background())

// interruptible returns a context that a signal ends, and a function that stops listening
// for signals and returns the one that came, if any.
func interruptible() (context.Context, func() os.Signal) {
	ctx, cancel := context.WithCancel(context.Background())
	c := make(chan os.Signal, 1)
	for _, s := range supervise.EndingSignals {
		if !signal.Ignored(s) {
			notify(c, s)
		}
	}
	got, stop, done := os.Signal(nil), make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		select {
		case got = <-c:
			noteSignal()
			cancel()
		case <-stop:
		}
	}()
	return ctx, func() os.Signal {
		signal.Stop(c)
		close(stop)
		<-done
		cancel()
		return got
	}
}

// notifyForwarded starts to collect the signals that are passed on to COMMAND. A signal
// that is ignored, as under nohup, stays ignored, for COMMAND too.
func notifyForwarded() chan os.Signal {
	c := make(chan os.Signal, 64)
	for _, s := range supervise.ForwardedSignals {
		if !signal.Ignored(s) {
			notify(c, s)
		}
	}
	return c
}
