//go:build compat

package compat

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock/internal/harness/child"
	"github.com/interlock-go/lock/internal/harness/testserver"
)

// A build is ./peer, compiled against a version.
type build struct {
	version
	program string
}

// buildPeer uses the race detector, as the gate does, to share its build cache.
func buildPeer(t *testing.T, v version) build {
	dir := newConsumer(t, v)
	must(t, os.CopyFS(dir, os.DirFS("peer")))
	tags := ""
	if !testserver.HasKubernetes() { // its client takes minutes to compile
		tags = "nokubernetes"
	}
	run(t, dir, "go", "build", "-mod=mod", "-race", "-ldflags=-w", "-tags="+tags, "-o", "peer")
	return build{v, filepath.Join(dir, "peer")}
}

// A peer is a running build.
type peer struct {
	version
	process *child.Process
	in      io.Writer
	replies <-chan string
}

// start runs the build until the test ends, and sends it a first command.
func (b build) start(t *testing.T, words ...string) *peer {
	cmd := exec.CommandContext(t.Context(), b.program)
	cmd.Stderr = t.Output()
	in, err := cmd.StdinPipe()
	must(t, err)
	replies := make(chan string, 16)
	process, err := child.Start(cmd, func(line []byte) bool {
		replies <- string(line)
		return true
	})
	must(t, err)
	t.Cleanup(process.Kill)
	go func() {
		<-process.Ended()
		close(replies)
	}()
	p := &peer{b.version, process, in, replies}
	must(t, p.do(words...))
	return p
}

func (b build) open(t *testing.T, url string) *peer { return b.start(t, "open", url, b.owner()) }

// owner has a space, which the stored formats also use as a separator.
func (v version) owner() string { return "host of " + v.name }

// call sends a command, checks the first word of the reply, and returns the rest.
func (p *peer) call(want string, words ...string) (string, error) {
	defer time.AfterFunc(time.Minute, p.process.Kill).Stop()
	request := strings.Join(words, " ")
	fmt.Fprintln(p.in, request)
	line, ok := <-p.replies
	if !ok {
		return "", fmt.Errorf("%s: %s: no reply: %s", p.name, request, p.process.Why())
	}
	status, result, _ := strings.Cut(strings.TrimSpace(line), " ")
	if status != want {
		return "", fmt.Errorf("%s: %s: want %s, got %s %s", p.name, request, want, status, result)
	}
	return result, nil
}

func (p *peer) do(words ...string) error {
	_, err := p.call("ok", words...)
	return err
}

func (p *peer) acquire(name string) (token int64, err error) {
	result, err := p.call("ok", "acquire", name)
	if err != nil {
		return 0, err
	}
	return strconv.ParseInt(result, 10, 64)
}
