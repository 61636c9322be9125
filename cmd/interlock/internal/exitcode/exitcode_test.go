package exitcode

import (
	"os"
	"syscall"
	"testing"
)

func TestOfSignal_EndingSignals_AsInAShell(t *testing.T) {
	for s, want := range map[os.Signal]int{syscall.SIGHUP: 129, os.Interrupt: 130, syscall.SIGTERM: 143} {
		if got := OfSignal(s); got != want {
			t.Errorf("%v: %d, want %d", s, got, want)
		}
	}
}
