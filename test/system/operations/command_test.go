//go:build linux

package operations

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/test/internal/catalog"
)

const (
	// commandPath stays the same between runs, so that go build need not link again.
	commandPath = "../../../bin/interlock-operations"
	oneShotLock = "one-shot"
)

var building sync.Mutex

// buildCommand builds the command with testdata/resolver.go added.
func buildCommand(t *testing.T) {
	building.Lock()
	defer building.Unlock()
	root, err := filepath.Abs("../../..")
	if err != nil {
		t.Fatal(err)
	}
	source, overlay := filepath.Join(root, "cmd/interlock"), filepath.Join(t.TempDir(), "overlay.json")
	files, err := json.Marshal(map[string]any{"Replace": map[string]string{
		filepath.Join(source, "operations_resolver.go"): filepath.Join(root, "test/system/operations/testdata/resolver.go"),
	}})
	if err = errors.Join(err, os.WriteFile(overlay, files, 0o600)); err != nil {
		t.Fatal(err)
	}
	build := exec.CommandContext(t.Context(), "go", "build", "-buildvcs=false", "-ldflags=-s", "-overlay", overlay, "-o", commandPath, source)
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build the command: %v\n%s", err, out)
	}
}

// Command runs the built command with LOCK_URL set to url. It returns the standard output and the
// exit code, and with any code but 0 an error that has the standard error.
func (c *Cell) Command(url string, args ...string) (output string, code int, err error) {
	var stdout, stderr bytes.Buffer
	cmd := exec.CommandContext(c.Bounded(), commandPath, args...)
	cmd.Env = append(os.Environ(), "LOCK_URL="+url, "OPERATIONS_NAMESERVER="+dns.Addr())
	cmd.Stdout, cmd.Stderr, cmd.WaitDelay = &stdout, &stderr, recoveryTimeout
	if err = cmd.Run(); err != nil {
		err = fmt.Errorf("interlock %s: %w: %s", args[0], err, bytes.TrimSpace(stderr.Bytes()))
	}
	c.checkNoPassword(stdout.String() + stderr.String())
	return stdout.String(), cmd.ProcessState.ExitCode(), err
}

// runOnce runs a job as cron does, with one attempt, and checks its token.
func (c *Cell) runOnce() error {
	if c.Store.NoCommand {
		return nil
	}
	floor := c.highestToken(oneShotLock)
	output, _, err := c.Command(c.tokenURL(), "run", oneShotLock, "--", "sh", "-c", "echo $LOCK_TOKEN")
	if err != nil || !c.tokenKind.fenced {
		return err
	}
	token, err := strconv.ParseInt(strings.TrimSpace(output), 10, 64)
	if err != nil {
		return fmt.Errorf("LOCK_TOKEN: %w", err)
	}
	c.checkToken(oneShotLock, lock.Token(token), floor)
	return nil
}

// checkCommandExcluded asserts that a new process does not get a lock that the holder has.
func (c *Cell) checkCommandExcluded() {
	const exitHeld = 75
	for _, h := range c.keptHandles() {
		if c.Store.NoCommand || h.Name() != ExclusiveLock || h.Err() != nil {
			continue
		}
		switch _, code, err := c.Command(c.Store.URL, "run", ExclusiveLock, "--", "true"); {
		case code == exitHeld || h.Err() != nil:
		case err == nil:
			c.problem("%s: interlock run got the holder's lock after the operation", TwoHolders)
		default:
			c.problem("on a held lock: %v", err)
		}
	}
}

func (c *Cell) checkNoPassword(text string) {
	if strings.Contains(text, catalog.Password) {
		c.problem("the password is shown: %s", strings.ReplaceAll(text, catalog.Password, "PASSWORD"))
	}
}
