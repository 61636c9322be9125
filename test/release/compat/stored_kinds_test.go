//go:build compat

package compat

import (
	"context"
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/config"
	"github.com/interlock-go/lock/leader"
	"github.com/interlock-go/lock/migrate"
	"github.com/interlock-go/lock/once"
	"github.com/interlock-go/lock/test/internal/catalog"
)

// A kind of stored data is written by a format's commit, and checked with today's code.
type kind struct {
	name string
	// write returns a result, which the fixture keeps for check.
	write func(t *testing.T, r *recording) string
	check func(t *testing.T, d *catalog.Deployment, result string)
}

// The names in the fixtures have bytes that the stores must escape.
const (
	lockName     = "sku:a/ü 42"
	jobName      = "report:a/ü ~"
	detachedName = "deploy:a/ü %"
	groupName    = "shards"
	storedOwner  = "web-1:4711"
)

func bounded(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(cancel)
	return ctx
}

func openLocker(t *testing.T, url string) lock.Locker {
	l, err := lock.Open(bounded(t), url)
	must(t, err)
	t.Cleanup(func() { l.Close() })
	return l
}

// nextToken acquires and releases lockName.
func nextToken(t *testing.T, l lock.Locker) int64 {
	h, err := l.Acquire(bounded(t), lockName, lock.WithToken())
	must(t, err)
	token, _ := h.Token()
	must(t, h.Release(bounded(t)))
	return int64(token)
}

// checkAbove also makes sure that the clock cannot be the reason for the greater token.
func checkAbove(t *testing.T, next int64, result string) {
	t.Helper()
	switch stored := number(t, result); {
	case stored <= farToken:
		t.Errorf("the stored token %d is not ahead of the clock", stored)
	case next <= stored:
		t.Errorf("the next token is %d, and the stored one %d", next, stored)
	}
}

// tokens has the commit take a lock n times ahead of the clock. In a file, n decides which of the
// two slots has the last token. It must be a fixture's first kind.
func tokens(n int) kind {
	return kind{
		"token",
		func(t *testing.T, r *recording) (last string) {
			r.advance(t, r.run(t, "lock", r.server.URL, lockName))
			for range n {
				last = r.run(t, "lock", r.server.URL, lockName)
			}
			return last
		},
		checkTokensContinue,
	}
}

func checkTokensContinue(t *testing.T, d *catalog.Deployment, result string) {
	l := openLocker(t, d.URL)
	checkAbove(t, nextToken(t, l), result)
	checkAbove(t, nextToken(t, l), result) // Release may have removed what the commit wrote
}

// secondCounter has the commit write its last token while the folder's first counter is in use.
var secondCounter = kind{
	"token",
	func(t *testing.T, r *recording) string {
		tokens(2).write(t, r)
		first := filepath.Join(strings.TrimPrefix(r.server.URL, "file://"), "interlock-0.tokens")
		return run(t, ".", "flock", "--nonblock", first, r.writer, "lock", r.server.URL, lockName)
	},
	checkTokensContinue,
}

// afterWaiter first lets a writer wait for a reader and give up, which removes the lock's file
// without issuing a token.
func afterWaiter(k kind) kind {
	return kind{k.name, k.write, func(t *testing.T, d *catalog.Deployment, result string) {
		reader, err := openLocker(t, d.URL).Acquire(bounded(t), lockName, lock.Shared())
		must(t, err)
		if _, err := openLocker(t, d.URL).Acquire(bounded(t), lockName, lock.MaxWait(queueTime)); !errors.Is(err, lock.ErrHeld) {
			t.Fatalf("beside a reader, Acquire returned %v", err)
		}
		must(t, reader.Release(bounded(t)))
		k.check(t, d, result)
	}}
}

var jobRecord = kind{
	"job",
	func(t *testing.T, r *recording) string { return r.run(t, "job", r.server.URL, jobName, scheduled) },
	func(t *testing.T, d *catalog.Deployment, result string) {
		checkPeriodIsDone(t, openLocker(t, d.URL), jobName, result)
	},
}

// checkPeriodIsDone checks that a job skips the period, and runs the next.
func checkPeriodIsDone(t *testing.T, l lock.Locker, name, period string) {
	done, err := time.Parse(time.RFC3339, period)
	must(t, err)
	next := done.Add(time.Hour)
	var runs []once.Run
	for _, at := range []time.Time{done, next} {
		must(t, once.Do(bounded(t), l, name, at, func(_ context.Context, r once.Run) error {
			runs = append(runs, r)
			return nil
		}))
	}
	if len(runs) != 1 || !runs[0].Scheduled.Equal(next) || !runs[0].Previous.Equal(done) {
		t.Errorf("after a success at %v, %s has the runs %v", done, name, runs)
	}
}

var ticket = kind{
	"ticket",
	func(t *testing.T, r *recording) string { return r.run(t, "detach", r.server.URL, detachedName) },
	func(t *testing.T, d *catalog.Deployment, result string) {
		token, text, _ := strings.Cut(result, " ")
		ctx, other := bounded(t), openLocker(t, d.URL)
		_, err := other.TryAcquire(ctx, detachedName)
		if held, ok := errors.AsType[*lock.HeldError](err); !ok || held.Owner != storedOwner {
			t.Fatalf("TryAcquire of the detached lock returned %v, want it held by %s", err, storedOwner)
		}
		h, err := lock.Resume(ctx, openLocker(t, d.URL), text)
		must(t, err)
		if got, _ := h.Token(); got.String() != token || h.Name() != detachedName {
			t.Errorf("resumed %q with the token %v, want %q with %s", h.Name(), got, detachedName, token)
		}
		must(t, h.Release(ctx))
		_, err = other.TryAcquire(ctx, detachedName)
		must(t, err)
	},
}

func takeLockOnce(t *testing.T, r *recording) string { return r.run(t, "lock", r.server.URL, lockName) }

func useAndClose(t *testing.T, url string) {
	l := openLocker(t, url)
	nextToken(t, l)
	must(t, l.Close())
}

// A Locker identifies its etcd cluster by the marker.
var clusterMarker = kind{"marker", takeLockOnce, func(t *testing.T, d *catalog.Deployment, _ string) {
	s := storageOf(t, d)
	before := s.dump(t)
	useAndClose(t, d.URL)
	if after := s.dump(t); !slices.Equal(after, before) {
		t.Errorf("the keys have changed from %q to %q", before, after)
	}
}}

// A Locker identifies its ZooKeeper ensemble by the creation of the prefix node.
var prefixNode = kind{"prefix", takeLockOnce, func(t *testing.T, d *catalog.Deployment, _ string) {
	admin := d.Admin.(*catalog.ZooKeeper)
	client := admin.Client(t)
	_, before, err := client.Get(admin.Root)
	must(t, err)
	useAndClose(t, d.URL)
	_, after, err := client.Get(admin.Root)
	must(t, err)
	if after.Czxid != before.Czxid || after.Pzxid == before.Pzxid {
		t.Errorf("the prefix node is new, or got no child: %+v, then %+v", before, after)
	}
}}

// Spread keeps no data of its own, but a lease store keeps the records of its released locks.
var spreadGroup = kind{
	"spread",
	func(t *testing.T, r *recording) string {
		r.advance(t, r.run(t, "spread", r.server.URL, lockName, groupName))
		return r.run(t, "spread", r.server.URL, lockName, groupName)
	},
	func(t *testing.T, d *catalog.Deployment, result string) {
		ctx, leave := context.WithCancel(bounded(t))
		defer leave()
		var token lock.Token
		err := leader.Spread(ctx, openLocker(t, d.URL), groupName, []string{lockName}, func(_ context.Context, _ string, term leader.Term) error {
			token = term.Token
			leave()
			return nil
		})
		if token == 0 {
			t.Fatalf("Spread has not led its name: %v", err)
		}
		checkAbove(t, int64(token), result)
	},
}

// newStoreBase puts etcd's tokens far above those of Redis.
const newStoreBase = "token_base=9000000000000000"

// moveURLs returns the stores of a move from Redis to etcd. One is d, and the other is empty.
func moveURLs(t *testing.T, d *catalog.Deployment) (from, to string) {
	if d.Name == "redis" {
		return d.URL, fixture{setup: "etcd", query: newStoreBase}.deploy(t).URL
	}
	return fixture{setup: "redis", query: counter}.deploy(t).URL, d.URL
}

// The commit takes a lock in step 2. Its record on either store must make step 1 issue the new
// store's tokens.
var moveRecord = kind{
	"move",
	func(t *testing.T, r *recording) string {
		from, to := moveURLs(t, r.server)
		return r.run(t, "move", to, lockName, from)
	},
	func(t *testing.T, d *catalog.Deployment, result string) {
		from, to := moveURLs(t, d)
		both, err := migrate.Both(openLocker(t, from), openLocker(t, to))
		must(t, err)
		defer both.Close()
		_, base, _ := strings.Cut(newStoreBase, "=")
		if next := nextToken(t, both); next <= number(t, base) {
			t.Errorf("step 2 has issued the token %s, and step 1 then has %d", result, next)
		}
	},
}

// storedConfig has the syntax and the keys of the first config file. Its values decide where the
// entries keep their jobs' records.
const storedConfig = `x-defaults: &defaults
  purpose: efficiency
  records: true
lockers:
  reports:
    <<: *defaults
    url: ${STORED_URL}?prefix=${STORED_UNSET:-a+b}$${x}$y&ttl=15s
    second_url: ${STORED_UNSET:-}
    copy_records: [nightly]
    start_if_down: true
    shared: true
  mail:
    url: ${STORED_URL}/1?prefix=${STORED_STAGE}
    purpose: efficiency
  inventory:
    url: ${STORED_URL}?prefix=stock&fencing=counter
    purpose: correctness
    fencing: volatile
    tickets: true
    ttls: [20s, 5m]`

// jobEntries are those for efficiency.
var jobEntries = []string{"reports", "mail"}

// placeConfig returns the path of a file with the text, and sets its variables.
func placeConfig(t *testing.T, d *catalog.Deployment, text string) string {
	t.Setenv("STORED_URL", d.URL)
	t.Setenv("STORED_STAGE", "a&b=%41/ü")
	path := filepath.Join(t.TempDir(), "locks.yaml")
	write(t, path, text)
	return path
}

// The commit runs a job with each of jobEntries. Today's code must find those records through the same file.
var configEntries = kind{
	"config",
	func(t *testing.T, r *recording) string {
		path := placeConfig(t, r.server, storedConfig)
		for _, entry := range jobEntries {
			r.run(t, "config", path, entry, scheduled)
		}
		return storedConfig
	},
	func(t *testing.T, d *catalog.Deployment, text string) {
		text = strings.Replace(text, "}$y", "}%24y", 1) // the step of docs/upgrading.md for an unreplaced variable
		c, err := config.Load(placeConfig(t, d, text))
		must(t, err)
		set, err := c.Open(bounded(t))
		must(t, err)
		defer set.Close()
		for _, entry := range jobEntries {
			l, err := set.Locker(entry)
			must(t, err)
			checkPeriodIsDone(t, l, entry, scheduled)
		}
		_, err = set.Fenced("inventory")
		must(t, err)
	},
}
