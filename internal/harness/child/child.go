// Package child starts, pauses and kills child processes: clients, which
// exchange JSON lines with their parent, and servers.
package child

import (
	"bufio"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"
)

// Process is a child.
type Process struct {
	cmd   *exec.Cmd
	noise Noise
	ended chan struct{}
	err   error // of its end

	mu sync.Mutex // guards in
	in io.Writer
}

// Self returns a command that runs this program again, with env added to its environment.
func Self(env ...string) *exec.Cmd {
	path, err := os.Executable()
	cmd := exec.Command(path)
	cmd.Err = cmp.Or(err, cmd.Err)
	cmd.Env = append(os.Environ(), env...)
	return cmd
}

// Start starts cmd, in a process group of its own unless cmd.SysProcAttr is set. On Linux
// the child dies with this process.
//
// If heard is not nil, it gets each line of standard output. Lines for which it returns
// false are kept for Output, and so are the streams that cmd has not set.
func Start(cmd *exec.Cmd, heard func(line []byte) bool) (_ *Process, err error) {
	p := &Process{cmd: cmd, ended: make(chan struct{})}
	isolate(cmd)
	cmd.WaitDelay = cmp.Or(cmd.WaitDelay, 10*time.Second) // a grandchild may keep a pipe open
	if cmd.Stderr == nil {
		cmd.Stderr = &p.noise
	}
	var out io.Reader = strings.NewReader("")
	if heard != nil {
		if out, err = cmd.StdoutPipe(); err != nil {
			return nil, err
		}
	} else if cmd.Stdout == nil {
		cmd.Stdout = &p.noise
	}
	if cmd.Stdin == nil {
		if p.in, err = cmd.StdinPipe(); err != nil { // a client exits when it is closed
			return nil, err
		}
	}

	started, drained := make(chan error), make(chan struct{})
	go func() {
		// The parent-death signal is sent when the forking thread exits, so that
		// thread must outlive the child.
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		err := cmd.Start()
		started <- err
		if err == nil {
			<-drained
			p.err = cmd.Wait()
			close(p.ended)
		}
	}()
	if err := <-started; err != nil {
		return nil, err
	}
	go func() {
		defer close(drained)
		for lines := bufio.NewScanner(out); lines.Scan(); {
			if !heard(lines.Bytes()) {
				fmt.Fprintln(&p.noise, lines.Text())
			}
		}
	}()
	return p, nil
}

// Pid returns the process ID.
func (p *Process) Pid() int { return p.cmd.Process.Pid }

// Signal sends sig to the process, not to its group.
func (p *Process) Signal(sig os.Signal) error { return p.cmd.Process.Signal(sig) }

// Wait is like [exec.Cmd.Wait], but may be called more than once.
func (p *Process) Wait() error {
	<-p.ended
	return p.err
}

// Output returns the output that was kept so far: see [Start].
func (p *Process) Output() string { return p.noise.String() }

// Tell writes a value to the process. It returns an error if the process has ended.
func (p *Process) Tell(v any) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.in == nil {
		return errors.New("the command has its own Stdin")
	}
	return json.NewEncoder(p.in).Encode(v)
}

// Kill ends the process as a crash does, and waits until all its output was read.
func (p *Process) Kill() {
	_ = p.cmd.Process.Kill() // fails if it has ended
	<-p.ended
}

// Ended returns a channel that is closed when the process has ended and all its output
// was read.
func (p *Process) Ended() <-chan struct{} { return p.ended }

// Why waits for the end of the process, and returns its error and what it printed.
func (p *Process) Why() string {
	<-p.ended
	return fmt.Sprintf("%v\n%s", p.err, &p.noise)
}

// BrokeDown waits for the end of the process. If it printed a panic, a fatal error or a
// data race, BrokeDown returns the output, and else "".
func (p *Process) BrokeDown() string {
	<-p.ended
	text := p.noise.String()
	for _, sign := range []string{"DATA RACE", "panic:", "fatal error:"} {
		if strings.Contains(text, sign) {
			return text
		}
	}
	return ""
}

// Noise keeps the beginning and the end of what is written to it. A panic is named before
// all its stacks.
type Noise struct {
	mu sync.Mutex
	b  []byte
}

func (n *Noise) Write(p []byte) (int, error) {
	const each = 64 << 10
	n.mu.Lock()
	defer n.mu.Unlock()
	n.b = append(n.b, p...)
	if len(n.b) > 2*each {
		n.b = slices.Delete(n.b, each, len(n.b)-each)
	}
	return len(p), nil
}

func (n *Noise) String() string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return string(n.b)
}
