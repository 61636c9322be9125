//go:build unix

package e2e

import (
	"strings"
	"testing"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/cmd/interlock/internal/exitcode"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/internal/harness/testserver"
)

// The server frees the lock as soon as the connection ends, and the next in line has it 0.9 s
// later. COMMAND must be dead by then.
func TestPostgresCutConnection(t *testing.T) {
	url := testserver.NeedPostgres(t, testserver.PostgresOptions{}).URL()
	_, addr, _ := strings.Cut(url, "@")
	addr, _, _ = strings.Cut(addr, "/")
	proxy, err := faultproxy.New(addr)
	if err != nil {
		t.Fatal(err)
	}
	defer proxy.Close()
	l := rival(t, url)
	work := newBusy(t)
	p := start(t, strings.Replace(url, addr, proxy.Addr(), 1), append([]string{"cut", "--"}, work.argv()...)...)
	work.mustWork()
	got := make(chan *lock.Handle)
	go func() { got <- take(t, l, "cut") }()
	poll(t, "the rival waits", func() bool { all, _ := lock.Inspect(t.Context(), l, "cut"); return len(all) > 1 })
	proxy.Cut()
	h := <-got
	work.mustRest("after a rival had the lock")
	p.mustEnd(exitcode.Lost)
	if err := h.Release(t.Context()); err != nil {
		t.Error(err)
	}
}

func TestPostgresTable_IgnoredSchema_IsRefused(t *testing.T) {
	const url = "postgres+table://app@127.0.0.1:1/shop?search_path=tenant"
	if out, errOut, code := look(t, "run", "--url", url, "n", "--", "true"); code != exitcode.Misuse || !strings.Contains(errOut, "add table=public.interlock_lease") {
		t.Errorf("exit code %d: %s%s", code, out, errOut)
	}
}
