package supervise

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"time"
	"unsafe"

	"github.com/spf13/cobra"
	"golang.org/x/sys/windows"

	"github.com/interlock-go/lock/cmd/interlock/internal/exitcode"
)

// On Windows there is no guard. COMMAND and all processes that it starts are in a job
// object, which only interlock has open. When interlock ends, in any way, the system ends
// all processes in the job object. This is weaker than a guard in two ways: COMMAND is
// not asked to end first, and if only interlock is suspended, COMMAND goes on.

// AddGuard does nothing.
func AddGuard(*cobra.Command, *int) {}

// InterruptGroup does nothing: Ctrl-C reaches every process of the console.
func InterruptGroup() {}

// Run starts COMMAND, and returns when the job has ended. A process runs at most one job.
func (j *Job) Run() Ending {
	object, err := joinJobObject()
	if err != nil {
		return Ending{Code: exitcode.OS, Err: fmt.Errorf("create job object: %w", err)}
	}
	cmd := exec.Command(j.Argv[0], j.Argv[1:]...)
	cmd.Env = j.Env
	cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, os.Stdout, os.Stderr
	if err := cmd.Start(); err != nil {
		return Ending{Code: exitcode.NotExecutable, Err: err}
	}
	j.Report.Note("started", "pid", cmd.Process.Pid)
	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait() }()
	e := Ending{}
	lost := j.losses()
	late := time.NewTimer(j.left())
	defer late.Stop()
	var limit <-chan time.Time
	if j.MaxHold > 0 {
		limit = time.After(j.MaxHold)
	}
	for {
		select {
		case err := <-ended:
			var exit *exec.ExitError
			switch {
			case errors.As(err, &exit):
				e.Code = exit.ExitCode()
			case err != nil:
				e.Code, e.Err = exitcode.OS, err
			}
			e.Asked = e.Asked || len(j.Signals) > 0
			if j.OncePer {
				return j.endLeftovers(object, e)
			}
			e.ExitAtOnce = e.Aborted
			return e
		case <-j.Renewed:
			late.Reset(j.left())
		case h := <-lost:
			e.Aborted, e.Lock = true, cmp.Or(e.Lock, h)
			_ = cmd.Process.Kill()
		case <-limit:
			e.TimedOut, e.Aborted = !e.Aborted, true
			_ = cmd.Process.Kill()
		case <-late.C:
			at, h := j.deadline()
			if at.IsZero() {
				break
			}
			e.Aborted, e.Lock = true, cmp.Or(e.Lock, h)
			_ = cmd.Process.Kill()
		case <-j.Signals: // COMMAND got it too
			e.Asked = true
		}
	}
}

// left returns the time until COMMAND must be ended.
func (j *Job) left() time.Duration {
	deadline, _ := j.deadline()
	if deadline.IsZero() {
		return time.Hour
	}
	return time.Until(deadline)
}

// endLeftovers kills the processes that COMMAND has left. The system would do that only when
// interlock exits, after the release.
func (j *Job) endLeftovers(object windows.Handle, e Ending) Ending {
	pids, err := otherProcesses(object)
	if len(pids) > 0 && !e.Aborted {
		time.Sleep(min(settleTime, j.left()))
		pids, err = otherProcesses(object)
	}
	if len(pids) > 0 { // afterwards: the reader of standard error may be stuck
		defer j.Report.Warn("terminating", fmt.Sprintf("warning: command has exited; killing the processes that it left: %v", pids))
	}
	for deadline := time.Now().Add(killTimeout); len(pids) > 0 && time.Now().Before(deadline); {
		for _, pid := range pids {
			killMember(object, pid)
		}
		time.Sleep(5 * time.Millisecond)
		pids, err = otherProcesses(object)
	}
	e.Survivors = err != nil || len(pids) > 0
	return e
}

// killMember kills a process if it is in the job object.
func killMember(object windows.Handle, pid uintptr) {
	process, err := windows.OpenProcess(windows.PROCESS_TERMINATE, false, uint32(pid))
	if err != nil {
		return // it may have ended
	}
	if pids, _ := otherProcesses(object); slices.Contains(pids, pid) { // the ID cannot be reused while it is open
		_ = windows.TerminateProcess(process, 1)
	}
	_ = windows.CloseHandle(process)
}

// processList is JOBOBJECT_BASIC_PROCESS_ID_LIST.
type processList struct {
	_, count uint32
	pids     [1024]uintptr
}

// otherProcesses lists the job object's processes except this one, or some if they are many.
func otherProcesses(object windows.Handle) ([]uintptr, error) {
	list := new(processList)
	var pinner runtime.Pinner // the call takes the address as a number
	pinner.Pin(list)
	defer pinner.Unpin()
	err := windows.QueryInformationJobObject(object, windows.JobObjectBasicProcessIdList,
		uintptr(unsafe.Pointer(list)), uint32(unsafe.Sizeof(*list)), nil) //nolint:gosec // it is pinned
	if err != nil && (!errors.Is(err, windows.ERROR_MORE_DATA) || list.count == 0) {
		return nil, err
	}
	return slices.DeleteFunc(list.pids[:list.count], func(pid uintptr) bool { return pid == uintptr(os.Getpid()) }), nil
}

// joinJobObject puts this process, and so every process that it starts, into a job
// object. The system ends them when the last handle to it is closed.
func joinJobObject() (windows.Handle, error) {
	object, err := windows.CreateJobObject(nil, nil)
	if err != nil {
		return 0, err
	}
	info := windows.JOBOBJECT_EXTENDED_LIMIT_INFORMATION{
		BasicLimitInformation: windows.JOBOBJECT_BASIC_LIMIT_INFORMATION{
			LimitFlags: windows.JOB_OBJECT_LIMIT_KILL_ON_JOB_CLOSE,
		},
	}
	if _, err := windows.SetInformationJobObject(object, windows.JobObjectExtendedLimitInformation,
		uintptr(unsafe.Pointer(&info)), uint32(unsafe.Sizeof(info))); err != nil { //nolint:gosec // the call takes the struct's address
		return 0, err
	}
	return object, windows.AssignProcessToJobObject(object, windows.CurrentProcess())
}
