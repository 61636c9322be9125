//go:build unix

package main

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock/internal/harness/child"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func TestMain(m *testing.M) {
	if os.Getenv("RUN_COMPARE") != "" {
		main()
		return
	}
	expect.LongTestsByName()
	os.Exit(m.Run())
}

func TestCompare_CtrlC_StopsTheServers_Long(t *testing.T) {
	// These skip the test on a machine without the servers.
	testserver.NeedRedis(t, testserver.RedisOptions{Own: true})
	testserver.NeedEtcd(t, testserver.EtcdOptions{Own: true})
	testserver.NeedZooKeeper(t, testserver.ZooKeeperOptions{Own: true})
	testserver.NeedPostgres(t, testserver.PostgresOptions{Own: true})

	// In place of bench, a script interrupts the process group, as a terminal does.
	bench := filepath.Join(t.TempDir(), "interlock")
	expect.OK(t, os.WriteFile(bench, []byte("#!/bin/sh\ntrap '' INT\necho \"$@\"\nkill -INT 0\nsleep 1\n"), 0o700))
	data := t.TempDir()
	expect.OK(t, os.Chmod(filepath.Dir(data), 0o755)) // Postgres runs as another user
	cmd := child.Self("RUN_COMPARE=1", "TMPDIR="+data)
	cmd.Args = append(cmd.Args, bench, "report.html")
	p, err := child.Start(cmd, nil)
	expect.OK(t, err)
	defer p.Kill()
	select {
	case <-p.Ended():
	case <-time.After(5 * time.Minute):
		t.Fatalf("it has not ended:\n%s", p.Output())
	}

	addrs := regexp.MustCompile(`127\.0\.0\.1:\d+`).FindAllString(p.Output(), -1)
	if p.Wait() == nil || len(addrs) != 7 || !strings.HasSuffix(p.Output(), "compare: interrupted\n") {
		t.Fatalf("want seven servers, and an interruption: %s", p.Why())
	}
	// Linux would kill the servers anyway, but only stopping them removes their data.
	if left, err := os.ReadDir(data); err != nil || len(left) > 0 {
		t.Errorf("the servers' data is left: %v, %v", left, err)
	}
}
