//go:build unix

package main

import (
	"testing"

	"github.com/interlock-go/lock/cmd/interlock/internal/supervise"
)

func TestLossText_FurtherLockExpires_NamesThatLock(t *testing.T) {
	end := supervise.Ending{Aborted: true, Lock: take(t, rival(t, "memory://loss"), "db")}
	const want = `lock "db" could not be renewed in time; command terminated`
	if got := new(runOptions).lossText("n", nil, end); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
