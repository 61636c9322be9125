//go:build unix

package supervise

import (
	"os"
	"slices"
	"syscall"
)

// EndingSignals end a wait.
var EndingSignals = []os.Signal{syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT}

// ForwardedSignals are passed on to COMMAND's process group.
var ForwardedSignals = append(slices.Clip(EndingSignals),
	syscall.SIGUSR1, syscall.SIGUSR2, syscall.SIGWINCH, syscall.SIGTSTP, syscall.SIGCONT)
