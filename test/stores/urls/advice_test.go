package urls

import (
	"errors"
	"strings"
	"testing"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/config"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func TestOpen_RedisServersInAnotherSpelling_NamesOurs(t *testing.T) {
	t.Parallel()
	own := testserver.RedisOptions{Own: true}
	wantOpen(t, "redis://"+testserver.NeedRedis(t, own).Addr()+","+testserver.NeedRedis(t, own).Addr(), "redlock://h1,h2,h3")
	wantInvalid(t, "redis://:"+expect.Secret+"@HOST,redis://HOST", "redlock://h1,h2,h3")
	wantInvalid(t, "redis://HOST?sentinel_fallback=HOST&sentinel_fallback=127.0.0.1:2&sentinel=m", "redis://s1,s2,s3?sentinel=NAME")
	wantInvalid(t, "redis://127.0.0.1:tcp://HOST/0", "REDIS_PORT")
}

func TestConfigOpen_CorrectnessWithoutFsync_NamesTheSetting(t *testing.T) {
	t.Parallel()
	s := testserver.NeedPostgres(t, testserver.PostgresOptions{Settings: []string{"fsync=off"}})
	for _, url := range []string{s.URL(), strings.Replace(s.URL(), "://", "+table://", 1)} {
		for level, accepted := range map[lock.Fencing]bool{lock.FencingNone: false, lock.FencingDurable: false, lock.FencingVolatile: true} {
			entry := config.Entry{URL: config.Secret(url), Purpose: config.Correctness, Fencing: level}
			set, err := config.Config{Lockers: map[string]config.Entry{"stock": entry}}.Open(expect.Context(t))
			if accepted {
				expect.OK(t, err)
				expect.OK(t, set.Close())
			} else if !errors.Is(err, lock.ErrNoToken) || !strings.Contains(err.Error(), "turn on the server's fsync") {
				t.Errorf("%s with fencing %v: got %v, want ErrNoToken with the setting", url, level, err)
			}
		}
	}
}
