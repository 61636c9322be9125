package config_test

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/config"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func TestParser_LinkedOnlyThroughConfig(t *testing.T) {
	list := exec.CommandContext(t.Context(), "go", "list", "-f", `{{.ImportPath}}/ {{join .Deps " "}}`, "work")
	out, err := list.Output()
	expect.OK(t, err)
	sawConfig := false
	for line := range strings.Lines(string(out)) {
		pkg, deps, _ := strings.Cut(strings.TrimPrefix(line, "github.com/interlock-go/lock/"), " ")
		parser := "yaml"
		switch top, _, _ := strings.Cut(pkg, "/"); {
		case pkg == "config/":
			sawConfig = strings.Contains(deps, parser)
			continue
		case top == "cmd", top == "examples", top == "test", top == "tools", top == "internal":
			continue
		case top == "kubernetes", top == "storetest": // client-go and testcontainers-go have their own
			parser = "feature/configfile"
		}
		if strings.Contains(deps, parser) {
			t.Errorf("lock/%s links %s", pkg, parser)
		}
	}
	if !sawConfig {
		t.Error("go list shows no parser in package config")
	}
}

func TestLoad_PasswordWithEveryByte_LogsIn(t *testing.T) {
	server := testserver.NeedRedis(t, testserver.RedisOptions{Own: true})
	password := []byte("hunter2")
	for b := range byte(255) {
		password = append(password, b+1) // a variable cannot have a zero
	}
	admin := redis.NewClient(&redis.Options{Addr: server.Addr()})
	defer admin.Close()
	expect.OK(t, admin.ConfigSet(t.Context(), "requirepass", string(password)).Err())
	path := filepath.Join(t.TempDir(), "locks.yaml")
	expect.OK(t, os.WriteFile(path, []byte("lockers:\n  a:\n    url: redis://:${PW}@${ADDR}\n    purpose: efficiency\n"), 0o600))
	t.Setenv("ADDR", server.Addr())
	for password, want := range map[string]error{string(password): nil, "hunter2@": lock.ErrRefused} {
		t.Setenv("PW", password)
		c, err := config.Load(path)
		expect.OK(t, err)
		set, err := c.Open(t.Context())
		if !errors.Is(err, want) || err != nil && strings.Contains(err.Error(), "hunter2") {
			t.Errorf("got %v, want %v", err, want)
		}
		if err == nil {
			expect.OK(t, set.Close())
		}
	}
}
