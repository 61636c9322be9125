package benchmarks

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"
	"testing"

	"github.com/interlock-go/lock/internal/testrig/expect"
)

func measureCommand(b *testing.B, store string, targets []target) {
	command := os.Getenv("INTERLOCK_COMMAND")
	if command == "" {
		command = filepath.Join(b.TempDir(), "interlock")
		if out, err := exec.CommandContext(b.Context(), "go", "build", "-C", "../../cmd/interlock", "-o", command).CombinedOutput(); err != nil {
			b.Fatalf("build the command: %v\n%s", err, out)
		}
	}
	targets = slices.DeleteFunc(slices.Clone(targets), func(t target) bool { return t.OwnClient() || t.setUp != nil || t.kind == cart })
	measureModes(b, modesTable(store+"ModesCommand", targets, commandScales), commandScales, func(i int, _ scale) []client {
		return slices.Repeat([]client{commandClient{b, command, targets[i]}}, modeLockers)
	})
}

// commandClient takes each lock with "interlock run", whose job lasts until the release.
type commandClient struct {
	b       *testing.B
	command string
	target  target
}

func (c commandClient) acquire(ctx context.Context, name string) (hold, error) {
	args := []string{"run", "--wait=1m"}
	switch c.target.kind {
	case reader:
		args = append(args, "--shared")
	case semaphore:
		args = append(args, "--slots="+strconv.Itoa(usualSlots))
	case exclusive, withToken, cart:
	}
	h := &commandHold{cmd: exec.CommandContext(c.b.Context(), c.command, append(args, name, "--", "cat")...)}
	h.cmd.Env = append(os.Environ(), "LOCK_URL="+c.target.url, "LOCK_SECOND_URL="+c.target.secondURL)
	h.cmd.Stderr = &h.stderr
	stdout, err := h.cmd.StdoutPipe()
	expect.OK(c.b, err)
	h.stdin, err = h.cmd.StdinPipe()
	expect.OK(c.b, err)
	if err := h.cmd.Start(); err != nil {
		return nil, err
	}
	stop := context.AfterFunc(ctx, func() { _ = h.cmd.Process.Signal(syscall.SIGTERM) })
	_, err = io.WriteString(h.stdin, "\n")
	if err == nil {
		_, err = stdout.Read(make([]byte, 1)) // the job has begun
	}
	if inTime := stop(); !inTime || err != nil {
		return nil, errors.Join(ctx.Err(), err, h.Release(ctx))
	}
	return h, nil
}

func (commandClient) close() error { return nil }

type commandHold struct {
	cmd    *exec.Cmd
	stdin  io.WriteCloser
	stderr bytes.Buffer
}

func (h *commandHold) Release(context.Context) error {
	if err := errors.Join(h.stdin.Close(), h.cmd.Wait()); err != nil {
		return fmt.Errorf("%w: %s", err, &h.stderr)
	}
	return nil
}
