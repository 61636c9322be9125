package sim

import (
	"encoding/hex"
	"fmt"
	"math/rand/v2"
	"net"
	"strings"
	"sync"
	"time"

	"github.com/alicebob/miniredis/v2"
	redisserver "github.com/alicebob/miniredis/v2/server"
)

// server is one Redis: miniredis, which runs the real scripts, on the bubble's
// clock.
type server struct {
	w     *World
	name  string
	addr  *net.TCPAddr
	links []*link

	mu     sync.Mutex
	redis  *miniredis.Miniredis
	run    string // its run_id
	rng    *rand.Rand
	offset time.Duration // of its wall clock
	paused time.Time     // until then it answers nothing
	down   time.Time     // until then it refuses connections
	leaped time.Time     // when its clock last jumped
	votes  time.Time     // until then Redlock need not count it
}

func newServer(w *World, i int) *server {
	s := &server{
		w: w, name: fmt.Sprintf("redis%d", i+1), rng: w.random("server", i),
		addr: &net.TCPAddr{IP: net.IPv4(10, 0, 0, byte(i+1)), Port: 6379},
	}
	s.start(true)
	return s
}

// start begins a new run, with the data of the last one or without.
func (s *server) start(empty bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	id := make([]byte, 20)
	for i := range id {
		id[i] = byte(s.rng.Uint32())
	}
	s.run = hex.EncodeToString(id)
	if !empty {
		return
	}
	redis := miniredis.NewMiniRedis()
	redis.ClockTTL(true)
	probe, err := redis.Dial() // which starts it
	if err != nil {
		panic(err) // it has no reason
	}
	probe.Close()
	redis.Server().SetPreHook(s.hook)
	s.redis = redis
}

// hook answers what miniredis does not know, and notes what changes a lock. Lua's
// commands come by here as well.
func (s *server) hook(c *redisserver.Peer, cmd string, args ...string) bool {
	switch cmd {
	case "INFO":
		s.mu.Lock()
		run := s.run
		s.mu.Unlock()
		c.WriteBulk(strings.Join([]string{
			"redis_mode:standalone", "run_id:" + run, "maxmemory_policy:noeviction",
			"role:master", "master_replid2:" + strings.Repeat("0", 40), "cluster_enabled:0", "",
		}, "\r\n"))
		return true
	case "CONFIG":
		c.WriteStrings([]string{"appendonly", "no", "appendfsync", "everysec"})
		return true
	case "SET", "GET", "DEL", "PTTL", "PEXPIRE", "HSET", "HDEL", "PUBLISH":
		s.w.history.command(s, cmd, args)
	}
	return false
}

func (s *server) accept() (net.Conn, error) {
	redis := s.now()
	s.mu.Lock()
	down := s.down
	s.mu.Unlock()
	if time.Now().Before(down) {
		return nil, net.ErrClosed
	}
	return redis.Dial()
}

// now is miniredis with its clock, which stands still once it was set, at the
// present time. s.mu must not be held: hook takes it within miniredis' own.
func (s *server) now() *miniredis.Miniredis {
	s.mu.Lock()
	redis, offset, jumped := s.redis, s.offset, !s.leaped.IsZero()
	s.mu.Unlock()
	if jumped { // even if a second jump has undone the first
		redis.SetTime(time.Now().Add(offset))
	}
	return redis
}

func (s *server) pausedUntil() time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.paused
}

func (s *server) pause(until time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.paused = later(s.paused, until)
}

func (s *server) jump(by time.Duration) {
	s.mu.Lock()
	s.offset += by
	s.leaped = time.Now()
	s.w.skewed.Store(true)
	if s.offset > maxTTL/2 {
		s.w.ahead.Store(true)
	}
	s.votes = s.leaped.Add(quarantine)
	s.mu.Unlock()
	s.now()
}

// isWrong reports whether the server's clock has ever jumped.
func (s *server) isWrong() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return !s.leaped.IsZero()
}

// isSkewed reports whether the server's clock is so far off that Redlock gives it no vote.
func (s *server) isSkewed() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.offset.Abs() > 500*time.Millisecond
}

// quarantine is the longest TTL, counted from when a client first meets the
// server after what has happened to it.
const quarantine = 2 * maxTTL

// calm is since when, or from when on, the server serves a client that can reach it since
// heard.
func (s *server) calm(heard time.Time) time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	t := later(s.paused, s.down)
	if s.w.redlock {
		t = later(t, s.votes)
		if heard.After(s.down) && heard.Before(s.votes) { // a client counts from when it learns of the new run
			t = later(t, heard.Add(quarantine))
		}
	}
	return t
}

// crash ends the run and all connections.
func (s *server) crash(back time.Time, empty bool) {
	s.mu.Lock()
	s.down = later(s.down, back)
	s.votes = later(s.votes, back.Add(quarantine))
	s.mu.Unlock()
	for _, l := range s.links {
		l.each((*conn).cut)
	}
	if empty {
		s.w.wiped.Store(true)
	}
	s.start(empty)
}

// entry is what the server has of a lock: "" for nothing.
func (s *server) entry(name string) string {
	value, _ := s.now().Get(keyOf(name))
	return value
}

func keyOf(name string) string { return "interlock:{" + name + "}" }
