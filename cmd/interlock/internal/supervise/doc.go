// Package supervise runs COMMAND, and ends it if its locks cannot be kept.
//
//   - The job must be dead before any of its locks expires. It gets SIGTERM and then SIGKILL ahead
//     of a deadline that each renewal moves. After a loss, the deadline never moves to a later time.
//   - This holds even if interlock is killed or stopped, because a second process enforces the
//     deadline: the guard, which is COMMAND's parent. If the guard dies, interlock kills the job.
//   - The caller takes and releases the locks. It must not release them if the [Ending] has
//     Survivors.
//
// On Linux a job is COMMAND with all its descendants, and on other Unix systems its process
// group. Windows has no guard, and promises less: see supervisor_windows.go.
//
// Read guard_protocol.go first, then its two ends, supervisor_unix.go and guard_unix.go.
// guard_leftovers_unix.go decides what becomes of the processes that outlive COMMAND.
package supervise
