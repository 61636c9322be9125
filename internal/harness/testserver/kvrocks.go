package testserver

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock/internal/harness/child"
)

// NeedKvrocksSentinels starts an Apache Kvrocks with a replica, and one Sentinel of Redis that watches
// them. Without Kvrocks the test is skipped, loudly.
func NeedKvrocksSentinels(t testing.TB) *RedisSentinels {
	t.Helper()
	s := new(RedisSentinels)
	endWith(t, s.Stop)
	if err := s.startKvrocks(t.Context()); err != nil {
		skipOrFailExtra(t, "Kvrocks", err)
	}
	return s
}

func (s *RedisSentinels) startKvrocks(ctx context.Context) error {
	program, err := extraProgram("INTERLOCK_KVROCKS")
	if err != nil {
		return err
	}
	if s.Master, err = startKvrocks(ctx, program, ""); err != nil {
		return err
	}
	replica, err := startKvrocks(ctx, program, "slaveof 127.0.0.1 "+strconv.Itoa(s.Master.port))
	if err != nil {
		return err
	}
	s.Replicas = []*Redis{replica}
	err = s.Master.await(ctx, "the replica is linked", func(ctx context.Context, c *redis.Client) (bool, error) {
		info := c.InfoMap(ctx, "replication")
		return info.Item("Replication", "connected_slaves") == "1", info.Err()
	})
	if err != nil {
		return err
	}
	if s.Sentinels, err = startGroup(ctx, 1, RedisOptions{Stock: true, sentinel: sentinelConfig(s.Master, 1)}); err != nil {
		return err
	}
	return s.Sentinels[0].await(ctx, "the Sentinel knows the replica", s.Sentinels[0].sentinelKnows(1, 1))
}

func startKvrocks(ctx context.Context, program, settings string) (_ *Redis, err error) {
	port, err := freePort(ctx, false)
	if err != nil {
		return nil, err
	}
	dir, err := os.MkdirTemp("", "interlock-kvrocks-")
	if err != nil {
		return nil, err
	}
	file := filepath.Join(dir, "kvrocks.conf") // a Sentinel has it rewritten
	p := &process{tempDir: dir, Server: child.Server{Path: program, Dir: dir, LogFile: filepath.Join(dir, "log"), Args: []string{"--config", file}}}
	r := &Redis{addr: loopback(port), port: port, dir: dir, host: p}
	config := "bind 127.0.0.1\nport " + strconv.Itoa(port) + "\ndir " + dir + "\n" + settings + "\n"
	if err = os.WriteFile(file, []byte(config), 0o600); err == nil {
		err = p.Start()
	}
	if err == nil {
		err = r.await(ctx, "Kvrocks answers", func(ctx context.Context, c *redis.Client) (bool, error) { return true, c.Ping(ctx).Err() })
	}
	if err != nil {
		return nil, errors.Join(err, r.Stop())
	}
	return r, nil
}
