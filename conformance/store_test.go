package conformance_test

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"net"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/interlock-go/lock/conformance"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/harness/ports"
	"github.com/interlock-go/lock/internal/storekit/slot"
)

// store is a small lock server over TCP, so that the suite itself can be tested
// with a network, child processes and crashes. A flaw makes it a broken one.
type store struct {
	flaw string
	addr string

	mu      sync.Mutex
	entries map[string][]*storeEntry
	next    map[string]*storeEntry // writers that wait until the readers have left
	users   map[string]string      // their passwords
	voids   map[string]bool        // IDs that were released: their late requests take nothing
	queues  map[string][]string    // only with a flaw
	waited  map[string]bool        // IDs that found the lock held
	last    int64                  // token
	slots   int                    // only with a flaw
	owner   string                 // of the last grant
	paused  chan struct{}          // closed by Resume
	conns   map[net.Conn]bool
	listen  net.Listener

	records  map[string]int64
	recorded time.Time // when one was last written
	grants   map[string]int64
}

type storeEntry struct {
	id, owner string
	token     int64
	until     time.Time
	ttl       time.Duration
	others    int
	slot      int
	revoked   bool
}

// question is a line from a client, answerLine one from the server.
type question struct {
	Op, ID, Owner string
	User, Pass    string
	Key           []byte // JSON would change a string that is not UTF-8
	TTL, Keep     time.Duration
	Wait          bool
	Others        int
	Record        int64
	Now           time.Time // on the client's clock; only with a flaw
}

type answerLine struct {
	Outcome string // granted, held, ok, lost, revoked, denied
	Owner   string
	Token   int64
	Slot    int
	Left    time.Duration
	Record  int64
	Entries []listedEntry
}

func startStore(flaw string) (*conformance.Server, error) {
	port, err := ports.Reserve(context.Background())
	if err != nil {
		return nil, err
	}
	s := &store{
		flaw: flaw, addr: fmt.Sprint("127.0.0.1:", port), entries: make(map[string][]*storeEntry), next: make(map[string]*storeEntry), voids: make(map[string]bool), users: make(map[string]string),
		queues: make(map[string][]string), conns: make(map[net.Conn]bool), waited: make(map[string]bool), records: make(map[string]int64),
		grants: make(map[string]int64),
	}
	if err := s.start(); err != nil {
		return nil, err
	}
	stop := func() error {
		defer ports.Release(port)
		return s.kill()
	}
	return &conformance.Server{
		URL: "teststore://" + s.addr + "?flaw=" + strings.NewReplacer(" ", "%20", "'", "%27").Replace(flaw), Stop: stop,
		Pause: s.pause, Resume: s.resume, Kill: s.kill, Restart: s.start, Steal: s.steal, Residue: s.residue, Login: s.login,
	}, nil
}

func (s *store) start() error {
	l, err := net.Listen("tcp", s.addr)
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.listen = l
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			s.mu.Lock()
			s.conns[c] = true
			s.mu.Unlock()
			go s.serve(c)
		}
	}()
	return nil
}

func (s *store) kill() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for c := range s.conns {
		_ = c.(*net.TCPConn).SetLinger(0)
		c.Close()
	}
	clear(s.conns)
	switch s.flaw {
	case "forgets locks in a crash":
		clear(s.entries)
	case "forgets records in a crash":
		clear(s.records)
	case "forgets tokens in a crash":
		s.last = 0
	}
	return ports.CloseListener(s.listen)
}

func (s *store) pause() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.paused = make(chan struct{})
	return nil
}

func (s *store) resume() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.paused == nil {
		return errors.New("not paused")
	}
	close(s.paused)
	s.paused = nil
	return nil
}

func (s *store) steal(_ context.Context, name string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	key := s.key(name)
	if s.flaw == "keeps its tokens in the entry" {
		s.last = 0
	}
	delete(s.entries, key)
	return nil
}

func (s *store) login(_ context.Context, user, password string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.users[user] = password
	return nil
}

func (s *store) residue(_ context.Context, name string) ([]string, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var left []string
	for _, e := range s.live(s.key(name)) {
		left = append(left, "entry of "+e.owner)
	}
	for _, id := range s.queues[s.key(name)] {
		left = append(left, "waiter "+id)
	}
	return left, nil
}

func (s *store) serve(c net.Conn) {
	defer func() {
		c.Close()
		s.mu.Lock()
		delete(s.conns, c)
		s.mu.Unlock()
	}()
	out := json.NewEncoder(c)
	for in := bufio.NewScanner(c); in.Scan(); {
		var q question
		if json.Unmarshal(in.Bytes(), &q) != nil {
			return
		}
		s.mu.Lock()
		for s.paused != nil {
			paused := s.paused
			s.mu.Unlock()
			<-paused
			s.mu.Lock()
		}
		a := s.answer(q)
		s.mu.Unlock()
		if out.Encode(a) != nil {
			return
		}
	}
}

// key is how the store files a name.
func (s *store) key(name string) string {
	switch s.flaw {
	case "cuts names to 64 bytes":
		return name[:min(len(name), 64)]
	case "folds the case of names":
		return strings.ToLower(name)
	case "cleans names as paths":
		return path.Clean(name)
	case "hashes names to 32 bits":
		return fmt.Sprint(crc32.ChecksumIEEE([]byte(name)))
	case "names end at NUL":
		name, _, _ = strings.Cut(name, "\x00")
	}
	return name
}

// ttl returns the TTL that the store sets for the requested one.
func (s *store) ttl(asked time.Duration) time.Duration {
	switch s.flaw {
	case "never expires", "never expires, and releases slowly":
		return 24 * time.Hour
	case "counts in whole seconds":
		return asked.Truncate(time.Second)
	case "expires early":
		return asked * 2 / 3
	}
	return asked
}

func (s *store) live(key string) []*storeEntry {
	over := func(e *storeEntry) bool { return !time.Now().Before(e.until) }
	s.entries[key] = slices.DeleteFunc(s.entries[key], over)
	if e := s.next[key]; e != nil && over(e) {
		delete(s.next, key)
	}
	return s.entries[key]
}

func (s *store) remove(key, id string) {
	s.entries[key] = slices.DeleteFunc(s.entries[key], func(e *storeEntry) bool { return e.id == id })
}

// leave ends a wait for those that share the lock.
func (s *store) leave(q question, key string) {
	if next := s.next[key]; next != nil && next.id == q.ID {
		delete(s.next, key)
	}
}

// rival returns a holder that keeps the question's claim from the lock, if there is one.
func (s *store) rival(q question, key string) *storeEntry {
	holders := s.live(key)
	others := q.Others
	for _, e := range holders {
		if s.flaw != "minds only the caller's number of slots" || e.others == 0 {
			others = min(others, e.others)
		}
	}
	switch next := s.next[key]; {
	case len(holders) > others:
		if q.Others == 0 && q.Wait && holders[0].others > 0 && next == nil && s.flaw != "lets readers overtake" {
			s.next[key] = &storeEntry{id: q.ID, owner: q.Owner, until: time.Now().Add(300 * time.Millisecond)}
		}
		return holders[0]
	case next != nil && next.id != q.ID:
		return next
	}
	return nil
}

func (s *store) answer(q question) answerLine {
	key := s.key(string(q.Key))
	if s.flaw == "compares the expiry with the client's clock" && q.Op == "acquire" {
		s.entries[key] = slices.DeleteFunc(s.entries[key], func(e *storeEntry) bool { return q.Now.After(e.until) })
	}
	var e *storeEntry // the question's own, or else another's
	for _, o := range s.live(key) {
		if e == nil || o.id == q.ID {
			e = o
		}
	}
	ours := e != nil && e.id == q.ID
	if q.User+q.Pass != "" && (q.Pass == "" || s.users[q.User] != q.Pass) {
		return answerLine{Outcome: "denied"}
	}
	switch q.Op {
	case "acquire":
		return s.acquire(q, key, e)
	case "renew":
		if !ours {
			switch {
			case s.flaw == "renews whoever asks":
				return answerLine{Outcome: "ok"}
			case e == nil && s.flaw == "renewal takes the lock anew":
				s.grant(q, key)
				return answerLine{Outcome: "ok"}
			}
			return answerLine{Outcome: "lost"}
		}
		if e.revoked {
			return answerLine{Outcome: "revoked"}
		}
		if s.flaw == "shortens a lock in a renewal" {
			e.until = time.Now()
		}
		if s.flaw == "renewal keeps the first TTL" {
			q.TTL = e.ttl
		}
		if until := time.Now().Add(s.ttl(q.TTL)); until.After(e.until) && (e.others == 0 || s.flaw != "renews only who has the lock alone") {
			e.until = until
		}
	case "release":
		s.leave(q, key)
		if s.flaw == "releases whoever asks" {
			delete(s.entries, key)
			return answerLine{Outcome: "ok"}
		}
		if !ours {
			s.voids[q.ID] = true
			return answerLine{Outcome: "lost"}
		}
		if q.Keep > 0 && (e.others == 0 || s.flaw != "keeps no reader's MinHold") {
			e.until = time.Now().Add(s.ttl(q.Keep))
			return answerLine{Outcome: "ok"}
		}
		s.voids[q.ID] = true
		if s.flaw != "release frees nothing" {
			s.remove(key, q.ID)
		}
		if s.flaw == "removes the record with the lock" {
			delete(s.records, key)
		}
	default:
		if !ours {
			e = nil
		}
		return s.answerForJobs(q, key, e)
	}
	return answerLine{Outcome: "ok"}
}

func (s *store) acquire(q question, key string, e *storeEntry) answerLine {
	switch {
	case s.flaw == "keeps readers apart":
		q.Others = 0
	case s.flaw == "lets readers in beside a writer":
		q.Others = max(q.Others, 1)
	case s.flaw == "has a slot too many" && q.Others > 0 && q.Others < driver.Any:
		q.Others++
	}
	mine := e != nil && (e.id == q.ID && !strings.HasSuffix(s.flaw, "keeps a claim from itself") || s.flaw == "is re-entrant by owner" && e.owner == q.Owner)
	if !mine {
		e = s.rival(q, key)
	}
	if s.flaw == "dead waiters block" {
		queue := s.queues[key]
		if e == nil && len(queue) > 0 && queue[0] != q.ID {
			e = &storeEntry{until: time.Now().Add(time.Second)}
		}
		if i := slices.Index(queue, q.ID); e == nil && i >= 0 {
			s.queues[key] = slices.Delete(queue, i, i+1)
		} else if e != nil && !mine && q.Wait && i < 0 {
			s.queues[key] = append(queue, q.ID)
		}
	}
	switch {
	case s.voids[q.ID] && !strings.HasSuffix(s.flaw, "takes late requests") && (q.Others == 0 || s.flaw != "takes late requests of readers"):
		return answerLine{Outcome: "lost"}
	case e != nil && !mine:
		s.waited[q.ID] = true
		return answerLine{Outcome: "held", Owner: e.owner, Left: time.Until(e.until)}
	case mine && e.id == q.ID:
		e.until = time.Now().Add(s.ttl(q.TTL))
		return answerLine{Outcome: "granted", Token: e.token, Slot: e.slot}
	}
	return s.grant(q, key)
}

func (s *store) grant(q question, key string) answerLine {
	switch s.flaw {
	case "gives each holder the same token":
		s.last = 7
	case "gives falling tokens":
		if s.last == 0 {
			s.last = 1 << 40
		}
		s.last--
	default:
		s.last++
	}
	s.grants[key]++
	if s.owner == "" || s.flaw != "names its first owner for ever" {
		s.owner = q.Owner
	}
	e := &storeEntry{id: q.ID, owner: s.owner, token: s.last, until: time.Now().Add(s.ttl(q.TTL)), ttl: q.TTL, others: q.Others}
	if q.Others > 0 && s.flaw == "keeps the places of dead readers" {
		e.until = e.until.Add(time.Hour)
	}
	if s.flaw == "sets the expiry by the client's clock" {
		e.until = q.Now.Add(q.TTL)
	}
	if s.waited[q.ID] && s.flaw == "gives a waiter a short lease" {
		e.until = time.Now().Add(time.Second)
	}
	s.leave(q, key)
	if slot.Is(q.Others) {
		e.slot = s.freeSlot(key)
	}
	s.entries[key] = append(s.entries[key], e)
	return answerLine{Outcome: "granted", Token: s.last, Slot: e.slot}
}

func (s *store) freeSlot(key string) int {
	switch s.flaw {
	case "counts its holders for their numbers":
		return len(s.entries[key]) + 1
	case "gives numbers that it has not":
		s.slots++
		return s.slots
	}
	n := 1
	for slices.ContainsFunc(s.entries[key], func(e *storeEntry) bool { return e.slot == n }) {
		n++
	}
	return n
}
