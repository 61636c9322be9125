//go:build unix && !linux

package supervise

import "syscall"

// dieWithParent does nothing: these systems have no parent-death signal. interlock kills
// the group when it notices the guard's end.
func dieWithParent(*syscall.SysProcAttr) {}

// On these systems a job is COMMAND's process group alone.

func adoptOrphans() {}

func descendants(...descendant) []descendant { return nil }
