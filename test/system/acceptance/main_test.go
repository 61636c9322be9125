//go:build unix

package acceptance

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/test/internal/catalog"
)

const (
	password   = catalog.Password
	defaultTTL = 30 * time.Second
	// timeout bounds every wait whose length is not the subject of a test.
	timeout = 4 * time.Minute
)

// Exit codes of the command.
const (
	exitUsage = 64
	exitHeld  = 75
	exitLost  = 79
)

// The absolute paths of the built command and of examples/inventory.
var command, inventory string

func TestMain(m *testing.M) {
	testserver.IsolateAWS()
	var err error
	if name := os.Getenv(serviceEnv); name != "" {
		err = serve(name)
	} else {
		err = runSuite(m)
	}
	if err != nil {
		log.Fatal(err)
	}
}

func runSuite(m *testing.M) error {
	// Most tests only wait. Semaphores limit those that need a processor.
	if err := flag.Set("test.parallel", strconv.Itoa(24*processors)); err != nil {
		return err
	}
	// No process may find the machine's own cluster.
	if err := errors.Join(os.Setenv("KUBECONFIG", os.DevNull), os.Unsetenv("KUBERNETES_SERVICE_HOST"), os.Unsetenv("KUBERNETES_MASTER")); err != nil {
		return err
	}
	dir, err := os.MkdirTemp("", "interlock-acceptance-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	inventory = filepath.Join(dir, "inventory")
	if out, err := exec.Command("go", "build", "-C", "../../../examples/inventory", "-o", inventory).CombinedOutput(); err != nil {
		return fmt.Errorf("build the inventory example: %w\n%s", err, out)
	}
	command = os.Getenv("INTERLOCK_COMMAND")
	if command == "" {
		command = filepath.Join(dir, "interlock")
		if out, err := exec.Command("go", "build", "-C", "../../../cmd/interlock", "-o", command).CombinedOutput(); err != nil {
			return fmt.Errorf("build the command: %w\n%s", err, out)
		}
	}
	if !filepath.IsAbs(command) {
		return errors.New("INTERLOCK_COMMAND must be an absolute path")
	}
	m.Run()
	return nil
}

// semaphore limits how many tests do one kind of work at a time.
type semaphore chan struct{}

var processors = runtime.GOMAXPROCS(0)

var (
	startups = make(semaphore, processors)       // a server starts
	bursts   = make(semaphore, processors+1)     // a few processes work for a few seconds
	queues   = make(semaphore, (processors+1)/2) // hundreds of commands run
	loads    = make(semaphore, processors)       // bench or torture runs
	rounds   = make(semaphore, processors+1)     // three hosts try one period of a job
)

func (s semaphore) do(work func()) {
	s <- struct{}{}
	defer func() { <-s }()
	work()
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// bounded returns a context that ends after the suite's timeout.
func bounded(t testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	t.Cleanup(cancel)
	return ctx
}

// await polls until ok is true. It fails early if one of the processes has ended.
func await(t testing.TB, what string, ok func() bool, running ...*process) {
	t.Helper()
	for deadline := time.Now().Add(timeout); !ok(); time.Sleep(50 * time.Millisecond) {
		for _, p := range running {
			if p.ended() && !ok() {
				t.Fatalf("while waiting for %s: %v", what, p)
			}
		}
		if time.Now().After(deadline) {
			t.Fatalf("waited %v for %s: %v", timeout, what, running)
		}
	}
}

func open(t testing.TB, url string) lock.Locker {
	t.Helper()
	l, err := lock.Open(bounded(t), url)
	must(t, err)
	t.Cleanup(func() { l.Close() })
	return l
}

func writeFile(t testing.TB, path, text string, mode os.FileMode) string {
	t.Helper()
	must(t, os.MkdirAll(filepath.Dir(path), 0o700))
	must(t, os.WriteFile(path, []byte(text), mode))
	return path
}

func readFile(t testing.TB, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	must(t, err)
	return string(text)
}
