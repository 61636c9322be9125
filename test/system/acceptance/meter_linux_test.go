package acceptance

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"runtime/metrics"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/interlock-go/lock/internal/harness/testserver"
)

// cost is what a workload needed. Memory and connections are peaks.
type cost struct {
	time, cpu   time.Duration // cpu is the servers'
	mebibytes   float64
	connections int
}

// serverSet is the processes of a store's servers.
type serverSet struct {
	roots       []int
	idleSockets int
}

// watchServers takes the children of this process for the servers. No client may be connected.
func watchServers(tb testing.TB) *serverSet {
	roots, err := testserver.ChildrenOf(os.Getpid())
	must(tb, err)
	s := &serverSet{roots: roots}
	s.idleSockets = s.sockets()
	return s
}

// pids returns the servers and their children: Postgres has one for each connection.
func (s *serverSet) pids() []int {
	all := slices.Clone(s.roots)
	for _, pid := range s.roots {
		children, _ := testserver.ChildrenOf(pid)
		all = append(all, children...)
	}
	return all
}

func (s *serverSet) sockets() int {
	sockets := make(map[string]bool)
	for _, pid := range s.pids() {
		files, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", pid))
		for _, file := range files {
			if target, _ := os.Readlink(file); strings.HasPrefix(target, "socket:") {
				sockets[target] = true
			}
		}
	}
	return len(sockets)
}

func (s *serverSet) cpu() time.Duration { return testserver.CPUTime(s.roots...) }

// meter samples the cost of a workload ten times a second.
type meter struct {
	servers *serverSet
	before  cost
	began   time.Time
	done    chan struct{}

	sampler sync.WaitGroup
	peak    cost // belongs to the sampler until that has ended
}

func startMeter(servers *serverSet) *meter {
	runtime.GC()
	m := &meter{servers: servers, before: cost{cpu: servers.cpu(), mebibytes: heapAndStacks()}, began: time.Now(), done: make(chan struct{})}
	m.sampler.Go(func() {
		for {
			select {
			case <-time.After(100 * time.Millisecond):
				m.sample()
			case <-m.done:
				return
			}
		}
	})
	return m
}

func (m *meter) sample() cost {
	m.peak.mebibytes = max(m.peak.mebibytes, heapAndStacks()-m.before.mebibytes)
	m.peak.connections = max(m.peak.connections, m.servers.sockets()-m.servers.idleSockets)
	return m.peak
}

func (m *meter) stop() cost {
	took := time.Since(m.began)
	close(m.done)
	m.sampler.Wait()
	c := m.sample()
	c.time, c.cpu = took, m.servers.cpu()-m.before.cpu
	return c
}

func heapAndStacks() (mebibytes float64) {
	samples := []metrics.Sample{{Name: "/memory/classes/heap/objects:bytes"}, {Name: "/memory/classes/heap/stacks:bytes"}}
	metrics.Read(samples)
	return float64(samples[0].Value.Uint64()+samples[1].Value.Uint64()) / (1 << 20)
}
