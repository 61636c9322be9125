// Package exitcode has the command's own exit codes. All others are COMMAND's.
//
// Scripts depend on these numbers, so they never change.
package exitcode

import (
	"os"
	"syscall"
)

// The codes that mean the same in every subcommand.
const (
	Misuse        = 64  // EX_USAGE: a mistake in the arguments or the URL; nothing was sent
	Unavailable   = 69  // EX_UNAVAILABLE: the store did not answer, or refused
	OS            = 71  // EX_OSERR: COMMAND could not be supervised
	Held          = 75  // EX_TEMPFAIL: another has the lock
	Lost          = 79  // the lock was lost; if COMMAND still ran, it was ended
	Missed        = 80  // the period has not succeeded, and --start-within has passed or the record is wrong
	NotExecutable = 126 // as in a shell
	NotFound      = 127
	Signal        = 128 // + the signal's number
)

// The answers of single subcommands.
const (
	Free     = 1 // nobody has the lock
	Findings = 1 // doctor has found a problem
	NoRecord = 1 // there is nothing to forget
	Overdue  = 2 // the job needs attention; monitoring plugins use 2 for "critical"
)

// OfSignal returns the code that a shell gives to a process that s has ended.
func OfSignal(s os.Signal) int {
	n, _ := s.(syscall.Signal)
	return Signal + int(n)
}
