//go:build unix

package supervise

import "time"

// interlock and its guard exchange JSON values through two pipes.

// guardCommand is a message from interlock to the guard.
type guardCommand struct {
	// Deadline is when the process group must be dead, on the clock of elapsed, which is
	// the same for both processes; 0 means never.
	Deadline time.Duration `json:"deadline,omitempty"`
	// End means that the lock is lost: the group must get SIGTERM at once.
	End bool `json:"end,omitempty"`
	// Signal is a signal for the group; if it is set the other fields have no meaning.
	Signal int `json:"signal,omitempty"`
	// Remind asks for the current wait again; if it is set the other fields have no meaning.
	// The guard does not repeat it unasked, which would fill the pipe of a stopped interlock.
	Remind bool `json:"remind,omitempty"`
}

// guardEvent is a message from the guard to interlock.
type guardEvent struct {
	Started int    `json:"started,omitempty"` // COMMAND's pid, which is also its process group
	Stopped int    `json:"stopped,omitempty"` // the signal that stopped COMMAND
	Ended   bool   `json:"ended,omitempty"`   // COMMAND ended, or was not started
	Code    int    `json:"code,omitempty"`    // then: its exit code
	Signal  int    `json:"signal,omitempty"`  // then: the signal that ended it
	Aborted bool   `json:"told,omitempty"`    // then: the guard had sent SIGTERM or SIGKILL because of the lock
	Err     string `json:"err,omitempty"`     // then: why it was not started

	TimedOut   bool `json:"timed_out,omitempty"`   // with Aborted: the reason was --max-hold
	Survivors  bool `json:"survivors,omitempty"`   // with Ended: processes outlived SIGKILL
	GroupEnded bool `json:"group_ended,omitempty"` // COMMAND's process group is empty, and its ID may be reused

	Wait wait       `json:"wait,omitempty"` // why the job keeps the lock; Signal or Code says how COMMAND ended
	Left *leftovers `json:"left,omitempty"` // with Wait: what it waits for; with Ended: what goes on
}

// wait is a reason why a job that should be working or over keeps the lock.
type wait string

const (
	waitStopped     wait = "stopped"     // COMMAND is stopped, and no shell knows
	waitStopping    wait = "stopping"    // COMMAND was asked to end, and has not
	waitDraining    wait = "draining"    // it has, but not all other processes have
	waitTerminating wait = "terminating" // it has died or failed, and the others have got SIGTERM
	waitOver        wait = "over"        // it was stopped, and goes on
)

// leftovers are the processes of a job that still run.
type leftovers struct {
	Names   []string `json:"names"`             // for people, such as "123 (sleep)"
	Targets []int    `json:"targets"`           // arguments for kill: process groups are negative
	Daemons bool     `json:"daemons,omitempty"` // all have left interlock's session
}
