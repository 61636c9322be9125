//go:build unix

package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock/cmd/interlock/internal/exitcode"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// logged is a process whose standard error can be read while it runs.
type logged struct {
	*process
	path string
}

func startLogged(t *testing.T, url string, args ...string) logged {
	t.Helper()
	return startLoggedWith(t, func(*exec.Cmd) {}, url, args...)
}

func startLoggedWith(t *testing.T, change func(*exec.Cmd), url string, args ...string) logged {
	t.Helper()
	f, err := os.Create(filepath.Join(t.TempDir(), "stderr"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	return logged{startWith(t, func(c *exec.Cmd) { c.Stderr = f; change(c) }, url, args...), f.Name()}
}

func (p logged) text() string {
	text, err := os.ReadFile(p.path)
	if err != nil {
		p.t.Fatal(err)
	}
	return string(text)
}

func (p logged) says(text string) {
	p.t.Helper()
	poll(p.t, "interlock says "+text, func() bool { return strings.Contains(p.text(), text) })
}

func TestWait_HeldLock(t *testing.T) {
	t.Parallel()
	url := fileURL(t)
	holder := start(t, url, "--owner=web-1", "n", "--", "sh", "-c", "echo ready; read x")
	holder.expect("ready")
	quiet := startLogged(t, url, "--wait=1m", "-q", "n", "--", "true")
	text := startLogged(t, url, "--wait=1m", "n", "--", "true")
	asJSON := startLogged(t, url, "--wait=1m", "--json", "n", "--", "true")
	text.says("waiting for n: held by web-1")
	asJSON.says(`"msg":"blocked","what":"n","reason":"held by web-1`)
	holder.closeInput()
	text.says("waited ")
	asJSON.says(`"msg":"waited"`)
	if quiet.mustEnd(0); quiet.text() != "" {
		t.Errorf("with -q: %s", quiet.text())
	}
}

func TestWait_MinHold(t *testing.T) {
	t.Parallel()
	p := startLogged(t, fileURL(t), "--min-hold=1h", "n", "--", "true")
	p.says("waiting for the release of n: command has ended, but --min-hold lasts for another 59m")
}

func TestWait_StoreIsDown(t *testing.T) {
	t.Parallel()
	server := testserver.NeedRedis(t, testserver.RedisOptions{Dir: t.TempDir()})
	take(t, rival(t, server.URL()), "n")
	early := startLogged(t, server.URL(), "--wait=forever", "n", "--", "true")
	early.says("waiting for n: held by")
	if err := server.Kill(); err != nil {
		t.Fatal(err)
	}
	late := startLogged(t, server.URL(), "--wait=forever", "-q", "n", "--", "true")
	early.says("waiting for n: store unavailable")
	late.says("waiting for the store: ")
	late.says(server.Addr())
	late.signal(syscall.SIGTERM)
	late.says("waited ")
	if err := server.Restart(); err != nil {
		t.Fatal(err)
	}
}

func TestWait_SlowRelease(t *testing.T) {
	t.Parallel()
	server := testserver.NeedRedis(t, testserver.RedisOptions{Own: true})
	p := startLogged(t, server.URL(), "n", "--", "sh", "-c", "echo ready; cat")
	p.expect("ready")
	if err := server.Pause(); err != nil {
		t.Fatal(err)
	}
	p.closeInput()
	p.says("waiting for the release of n: not confirmed yet")
	if err := server.Resume(); err != nil {
		t.Fatal(err)
	}
	p.says("waited ")
	p.mustEnd(0)
}

func TestRun_RenewalsAreRefused_NamesTheCause(t *testing.T) {
	t.Parallel()
	server := testserver.NeedRedis(t, testserver.RedisOptions{Dir: t.TempDir()})
	admin := goredis.NewClient(&goredis.Options{Addr: server.Addr()})
	t.Cleanup(func() { admin.Close() })
	p := startLogged(t, server.URL(), "--ttl=6s", "n", "--", "sh", "-c", "echo ready; read line")
	p.expect("ready")
	expect.OK(t, admin.Do(t.Context(), "ACL", "SETUSER", "default", "-@scripting").Err())
	p.says("command terminated; last error: refused by the store: insufficient ACL rights")
	p.mustEnd(exitcode.Lost)
}

// fillableRedis starts a Redis. setFull makes it refuse writes, or accept them again.
func fillableRedis(t *testing.T) (url string, setFull func(bool)) {
	server := testserver.NeedRedis(t, testserver.RedisOptions{Dir: t.TempDir()})
	admin := goredis.NewClient(&goredis.Options{Addr: server.Addr()})
	t.Cleanup(func() { admin.Close() })
	return server.URL(), func(full bool) {
		limit := "0"
		if full {
			limit = "1"
		}
		expect.OK(t, admin.ConfigSet(t.Context(), "maxmemory", limit).Err())
	}
}

func TestWait_FullStoreIsNamed(t *testing.T) {
	t.Parallel()
	url, setFull := fillableRedis(t)
	setFull(true)
	waiter := startLogged(t, url, "--wait=forever", "n", "--", "true")
	waiter.says("not granted yet; last error: ")
	waiter.says("maxmemory")
	setFull(false)
	waiter.mustEnd(0)
}

func TestWait_MaxWaitInURL_IsReplacedByTheFlag(t *testing.T) {
	t.Parallel()
	url := "file://" + t.TempDir()
	h := take(t, rival(t, url), "n")
	startLogged(t, url+"?max_wait=1h", "n", "--", "true").mustEnd(75)
	waiter := startLogged(t, url+"?max_wait=1ms", "--second-url", "file://"+t.TempDir()+"?max_wait=1ms", "--wait=forever", "n", "--", "true")
	waiter.says("waiting for n: held by")
	expect.OK(t, h.Release(t.Context()))
	waiter.mustEnd(0)
}

func TestWait_StoreFillsMeanwhile_Long(t *testing.T) {
	t.Parallel()
	url, setFull := fillableRedis(t)
	h := take(t, rival(t, url), "n")
	waiter := startLogged(t, url, "--wait=forever", "n", "--", "true")
	waiter.says("waiting for n: held by")
	setFull(true)
	expect.OK(t, h.Release(t.Context()))
	waiter.says("last error: ")
	waiter.says("maxmemory")
	setFull(false)
	waiter.mustEnd(0)
}
