package benchmarks

import (
	"context"
	"fmt"
	"os"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/test/internal/catalog"
)

const scaling = "../../docs/internals/growth.md"

// carriers are the set-ups that are filled with locks. etcd and ZooKeeper are not tuned, so
// that they write each change to disk.
var carriers = []struct {
	name    string
	options catalog.Options
}{
	{"redis", catalog.Options{NoLogin: true, Tuned: true}},
	{"redlock", catalog.Options{NoLogin: true, Tuned: true}},
	{"etcd", catalog.Options{NoLogin: true}},
	{"zookeeper", catalog.Options{NoLogin: true}},
	{"postgres", catalog.Options{NoLogin: true, Tuned: true, Settings: []string{"max_locks_per_transaction=1024"}}},
}

// TestScaling shows how many locks a second a client can take, and what it costs the
// server and the client to keep many. With -update the table in growth.md has the results.
func TestScaling(t *testing.T) {
	const ttl = 30 * time.Second
	locks, callers, lasts, renewals := 100, 20, 100*time.Millisecond, time.Duration(0)
	if *update {
		locks, callers, lasts, renewals = 10_000, 256, 5*time.Second, ttl
	}
	var rows strings.Builder
	for _, c := range carriers {
		t.Run(c.name, func(t *testing.T) {
			url := catalog.Named(c.name).Deploy(t, c.options).URL
			if c.name == "redlock" {
				url += "?quarantine=off"
			}
			l, err := lock.Open(t.Context(), url, lock.TTL(ttl))
			expect.OK(t, err)
			t.Cleanup(func() { _ = l.Close() })
			if *update {
				_, err := l.Acquire(expect.Context(t), "kept") // see keepInUse
				expect.OK(t, err)
				age()
			}

			var pairs atomic.Int64
			ctx, cancel := context.WithTimeout(t.Context(), lasts)
			defer cancel()
			together(callers, func(n int) {
				for name := fmt.Sprint("pair:", n); ctx.Err() == nil; pairs.Add(1) {
					h, err := l.Acquire(t.Context(), name) // no deadline: its cost would be measured
					if err != nil {
						t.Error(err)
						return
					}
					expect.OK(t, h.Release(t.Context()))
				}
			})

			before := settled().HeapAlloc
			held := make([]*lock.Handle, locks)
			together(callers, func(n int) {
				for i := n; i < locks; i += callers {
					h, err := l.Acquire(t.Context(), fmt.Sprint("held:", i)) // no deadline: its cost would be measured
					if err != nil {
						t.Error(err)
						return
					}
					held[i] = h
				}
			})
			heap := settled().HeapAlloc - before
			servers, err := testserver.ChildrenOf(os.Getpid())
			expect.OK(t, err)
			worked := testserver.CPUTime(servers...)
			time.Sleep(renewals)
			worked = testserver.CPUTime(servers...) - worked
			together(callers, func(n int) {
				for i := n; i < locks && held[i] != nil; i += callers {
					expect.OK(t, held[i].Release(t.Context()))
				}
			})
			fmt.Fprintf(&rows, "| %s | %d | %.1f %% | %d |\n", c.name,
				int64(float64(pairs.Load())/lasts.Seconds()), 100*worked.Seconds()/ttl.Seconds(), int(heap)/locks)
		})
	}
	t.Log("\n" + rows.String())
	if *update && !t.Failed() {
		writeScaling(t, rows.String())
	}
}

// together has n goroutines do the same, and waits for them.
func together(n int, do func(n int)) {
	var wg sync.WaitGroup
	for i := range n {
		wg.Go(func() { do(i) })
	}
	wg.Wait()
}

func writeScaling(t *testing.T, rows string) {
	t.Helper()
	text, err := os.ReadFile(scaling)
	expect.OK(t, err)
	table := regexp.MustCompile(`(?s)(<!-- held: [^\n]*\n\|[^\n]*\n\|[^\n]*\n).*?(<!-- /held -->)`)
	if !table.Match(text) {
		t.Fatalf("%s has no table between <!-- held: … --> and <!-- /held -->", scaling)
	}
	expect.OK(t, os.WriteFile(scaling, table.ReplaceAll(text, []byte("${1}"+rows+"${2}")), 0o644))
}
