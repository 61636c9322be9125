package storetest_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/config"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/once"
	"github.com/interlock-go/lock/storetest"
)

func TestURL_InConfigFileWithPrefixes_KeepsThemApart(t *testing.T) {
	path := filepath.Join(t.TempDir(), "locks.yaml")
	expect.OK(t, os.WriteFile(path, []byte(`lockers:
  shop:  {url: "${URL}?prefix=shop", purpose: correctness, fencing: volatile, records: true}
  again: {url: "${URL}?prefix=shop&owner=again", purpose: efficiency}
  other: {url: "${URL}?prefix=other", purpose: efficiency}
`), 0o600))
	storetest.Run(t, func(t *testing.T, s *storetest.Store) {
		t.Setenv("URL", s.URL)
		c, err := config.Load(path)
		expect.OK(t, err)
		set, err := c.Open(expect.Context(t))
		expect.OK(t, err)
		defer set.Close()
		shop, err := set.Fenced("shop")
		expect.OK(t, err)
		expect.OK(t, once.Do(expect.Context(t), shop.Unwrap(), "job", time.Time{}, func(context.Context, once.Run) error { return nil }, once.Every(24*time.Hour)))
		_, err = shop.Acquire(expect.Context(t), "n")
		expect.OK(t, err)
		for entry, want := range map[string]error{"again": lock.ErrHeld, "other": nil} {
			l, err := set.Locker(entry)
			expect.OK(t, err)
			if _, err := l.TryAcquire(expect.Context(t), "n"); !errors.Is(err, want) {
				t.Errorf("%s: got %v, want %v", entry, err, want)
			}
		}
	}, storetest.Redis, storetest.Redlock, storetest.Etcd, storetest.ZooKeeper, storetest.PostgresTable)
}
