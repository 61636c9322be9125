package urls

import (
	"io"
	"log/slog"
	"strings"
	"testing"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/config"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/redlock"
)

func TestQuarantineWarning_WithLogger_GoesThereOnce(t *testing.T) {
	addr := testserver.NeedRedis(t, testserver.RedisOptions{Own: true}).Addr()
	ctx := t.Context()
	url := "redlock://" + addr
	clients := []*goredis.Client{goredis.NewClient(&goredis.Options{Addr: addr})}
	defer clients[0].Close()
	var given, standard strings.Builder
	log := slog.New(slog.NewTextHandler(&given, nil))
	defer slog.SetDefault(slog.Default())
	slog.SetDefault(slog.New(slog.NewTextHandler(&standard, nil)))
	openEntry := func(e config.Entry) (io.Closer, error) {
		e.URL = config.Secret(url)
		e.Purpose = config.Efficiency
		return config.Config{Lockers: map[string]config.Entry{"a": e}}.Open(ctx, lock.Logger(log))
	}
	for name, open := range map[string]func() (io.Closer, error){
		"Open": func() (io.Closer, error) { return lock.Open(ctx, url, lock.Logger(log)) },
		"New":  func() (io.Closer, error) { return redlock.New(ctx, clients, redlock.Options{}, lock.Logger(log)) },
		"own Logger": func() (io.Closer, error) {
			return redlock.New(ctx, clients, redlock.Options{Logger: log}, lock.Logger(slog.Default()))
		},
		"start_if_down": func() (io.Closer, error) { return openEntry(config.Entry{StartIfDown: true}) },
		"move":          func() (io.Closer, error) { return openEntry(config.Entry{SecondURL: "memory://warnings"}) },
	} {
		given.Reset()
		l, err := open()
		expect.OK(t, err)
		expect.OK(t, l.Close())
		if text := given.String(); strings.Count(text, "no lock yet") != 1 {
			t.Errorf("%s: the Logger got %q", name, text)
		}
		if text := standard.String(); text != "" {
			t.Errorf("%s: slog.Default got %q", name, text)
		}
	}
}

func TestOpen_URLDoesNotDoWhatItSays_Warns(t *testing.T) {
	etcd := testserver.NeedEtcd(t, testserver.EtcdOptions{}).URL()
	for url, want := range map[string]int{
		etcd + "?auto_sync_interval=30s": 1,
		etcd + "?autoSyncInterval=1m":    1,
		etcd + "?auto-sync-interval=0s":  0,
	} {
		var log strings.Builder
		l, err := lock.Open(expect.Context(t), url, lock.Logger(slog.New(slog.NewTextHandler(&log, nil))))
		expect.OK(t, err)
		expect.OK(t, l.Close())
		if strings.Count(log.String(), "level=WARN") != want {
			t.Errorf("%s: the log is %q, want %d warnings", url, log.String(), want)
		}
	}
}
