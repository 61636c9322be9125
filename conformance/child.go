package conformance

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/child"
)

// childEnv is the environment variable that makes a process a child of the suite. Its
// value is the server's URL.
const childEnv = "INTERLOCK_CONFORMANCE_CHILD"

// nameserverEnv has the address of the nameserver that a child asks, if it is not the system's.
const nameserverEnv = "INTERLOCK_CONFORMANCE_NAMESERVER"

// replyMark begins each line of a child's output that is for the suite. The test's
// program may print other lines.
const replyMark = "interlock-conformance:"

// order is a line that the suite sends to a child.
type order struct {
	Op      string
	As      string // the handle's name in the child
	Name    string
	TTL     time.Duration
	MinHold time.Duration
	NoRenew bool
	Wait    bool
	Kind    string // "", shared or slots
	Within  time.Duration
	Dir     string // of a dirGuard

	Detachable bool
}

// reply is the child's answer.
type reply struct {
	Err    string
	Is     []string // the names of the sentinels that it matches
	Token  int64
	LastOK time.Duration // clock.Common before the last call of Handle.Err that returned nil
	Ended  time.Duration // clock.Common after Handle.Context had ended
	Cycles int
	Ticket string
}

// sentinels has the errors that a reply can identify.
var sentinels = map[string]error{
	"held": lock.ErrHeld, "lost": lock.ErrLost, "released": lock.ErrReleased, "unavailable": lock.ErrUnavailable,
	"no token": lock.ErrNoToken, "invalid": lock.ErrInvalid, "unsupported": lock.ErrUnsupported, "closed": lock.ErrClosed,
	"refused": lock.ErrRefused, "deadline": context.DeadlineExceeded,
}

// remoteError is an error from a child.
type remoteError struct{ r reply }

func (e *remoteError) Error() string { return "in a child process: " + e.r.Err }

func (e *remoteError) Is(target error) bool {
	for _, name := range e.r.Is {
		if sentinels[name] == target {
			return true
		}
	}
	return false
}

// process is another process with its own client. Its methods must not be called
// concurrently.
type process struct {
	*child.Process
	t       *tester
	replies chan reply // closed when the process ends
}

// child starts a process, which is killed after the check.
func (t *tester) child() *process { return t.childAt(t.runner.server.URL) }

func (t *tester) childAt(url string, env ...string) *process {
	c := t.startChild(url, env...)
	t.cleanup(func() error {
		c.Kill()
		if s := c.BrokeDown(); s != "" {
			return fmt.Errorf("a child process reported: %s", s)
		}
		return nil
	})
	if _, err := c.answer(10*time.Second, "a child process to open its client"); err != nil {
		t.fail("%w", err)
	}
	return c
}

// startChild does not wait for the first reply, which says whether the client has opened.
func (t *tester) startChild(url string, env ...string) *process {
	path, err := program()
	t.must(err)
	cmd := exec.Command(path, t.runner.options.Args...)
	cmd.Env = append(append(os.Environ(), env...), childEnv+"="+url)
	c := &process{t: t, replies: make(chan reply, 16)}
	c.Process, err = child.Start(cmd, c.hear)
	t.must(err)
	go func() {
		<-c.Ended()
		close(c.replies)
	}()
	t.cleanup(func() error { c.Kill(); return nil })
	return c
}

func (c *process) hear(line []byte) bool {
	text, ok := bytes.CutPrefix(line, []byte(replyMark))
	if ok {
		var r reply
		if err := json.Unmarshal(text, &r); err != nil {
			r = reply{Err: "unreadable reply: " + err.Error()}
		}
		c.replies <- r
	}
	return ok
}

// send sends an order, without waiting for the answer.
func (c *process) send(o order) {
	if err := c.Tell(o); err != nil {
		c.t.fail("sending %q to a child process (%w), which has exited: %s", o.Op, err, c.Why())
	}
}

// answer waits for the next reply.
func (c *process) answer(bound time.Duration, what string) (reply, error) {
	c.t.note("%s", what)
	timer := time.NewTimer(bound)
	defer timer.Stop()
	select {
	case r, ok := <-c.replies:
		if !ok {
			return r, fmt.Errorf("a child process exited unexpectedly: %s", c.Why())
		}
		if r.Err != "" {
			return r, &remoteError{r}
		}
		return r, nil
	case <-timer.C:
		return reply{}, timingf("waited %v for %s", bound, what)
	}
}

// do sends an order and waits for the answer.
func (c *process) do(o order) (reply, error) {
	c.send(o)
	return c.answer(opBound+o.Within, fmt.Sprintf("a child process's answer to %q", o.Op))
}

// take makes the child acquire a lock. Later orders name its handle as.
func (c *process) take(as, name string, ttl time.Duration) reply {
	r, err := c.do(order{Op: "take", As: as, Name: name, TTL: ttl, Wait: true, Within: opBound})
	if err != nil {
		c.t.fail("acquiring in a child process: %w", err)
	}
	return r
}

// watch makes the child call Err on its handle again and again.
func (c *process) watch(as string) {
	if _, err := c.do(order{Op: "watch", As: as}); err != nil {
		c.t.fail("watching a handle in a child process: %w", err)
	}
}

// watched waits until the child's watched handle has ended.
func (c *process) watched(as string, within time.Duration) (reply, error) {
	return c.do(order{Op: "watched", As: as, Within: within})
}

func (c *process) stop() { c.t.must(c.Stop()) }

func (c *process) cont() { c.t.must(c.Continue()) }
