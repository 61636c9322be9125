package torture

import (
	"context"
	cryptorand "crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/signal"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/base/clock"
	"github.com/interlock-go/lock/internal/harness/child"
)

// clientEnv tells a process that it is a client. Its part comes on standard input, since
// the URL may have a password.
const clientEnv = "INTERLOCK_TORTURE_CLIENT"

// part is what a client has to do.
type part struct {
	URL     string
	Lockers int
	Callers int // of each
	Prefix  string
	TTL     time.Duration
	Seed    uint64
	Only    string // as in Options
}

// event is what a client reports. Events come in the order in which they happened. The
// kinds read and write ask for an answer.
type event struct {
	Kind   string // closed, open, size, want, got, trust, freed, lost, quit, added, broken; read and write
	Caller int    // of the client
	ID     int64  // of the acquisition, within the client; size: the number of goroutines
	Name   string
	At     time.Duration
	Until  time.Duration // added: when the answer came
	Others int           // see driver.Claim
	Token  int64         // of the lock, or of the caller that reads or writes
	Slot   int           // got: see lock.Handle
	Value  int64         // written, or added to; size: the bytes in use
	Err    string
}

// answer is the answer to a read or a write.
type answer struct {
	Caller  int
	Value   int64
	Refused bool
}

// start starts a client, which waits for its part.
func start(heard func(event)) (*child.Process, error) {
	return child.Start(child.Self(clientEnv+"=1"), func(line []byte) bool {
		var e event
		err := json.Unmarshal(line, &e)
		if err == nil { // else the client was killed in the middle of a line
			heard(e)
		}
		return err == nil
	})
}

// newPrefix returns a random start for the names of all locks.
func newPrefix(what string) string { return what + strings.ToLower(cryptorand.Text()[:10]) + "/" }

// Client takes locks until it is told to end, or killed, if Run has started this process.
// Otherwise it returns at once. A program that calls Run must call it first.
func Client() {
	if os.Getenv(clientEnv) == "" {
		return
	}
	signal.Ignore(os.Interrupt) // a terminal sends it to all processes; but Run tells clients when to end
	c := &client{in: json.NewDecoder(os.Stdin), out: json.NewEncoder(os.Stdout)}
	if err := c.in.Decode(&c.part); err != nil {
		os.Exit(1)
	}
	c.run()
	os.Exit(0)
}

type client struct {
	part
	in *json.Decoder

	mu   sync.Mutex
	out  *json.Encoder
	last atomic.Int64 // ID of an acquisition
}

func (c *client) say(e event) {
	c.mu.Lock()
	err := c.out.Encode(e)
	c.mu.Unlock()
	if err != nil {
		os.Exit(1) // Run has ended
	}
}

// run lets all callers work until Run tells the client to end.
func (c *client) run() {
	ctx, enough := context.WithCancel(context.Background())
	answers := make([]chan answer, c.Lockers*c.Callers)
	for i := range answers {
		answers[i] = make(chan answer, 1)
	}
	go func() {
		for {
			var a answer
			switch err := c.in.Decode(&a); {
			case errors.Is(err, io.EOF):
				os.Exit(1) // Run is dead
			case err != nil:
				panic(err)
			case a.Caller < 0:
				enough()
			default:
				answers[a.Caller] <- a
			}
		}
	}()
	var callers sync.WaitGroup
	var lockers []lock.Locker
	for range c.Lockers {
		l := c.open(ctx)
		if l == nil {
			return
		}
		lockers = append(lockers, l)
	}
	c.say(event{Kind: "open"})
	for n, l := range lockers {
		for i := range c.Callers {
			i += n * c.Callers
			w := &caller{client: c, locker: l, number: i, answers: answers[i], rand: rand.New(rand.NewPCG(c.Seed, uint64(i)))}
			callers.Go(func() { w.work(ctx) })
		}
	}
	go c.measure(ctx)
	callers.Wait()
	for _, l := range lockers {
		_ = l.Close()
	}
}

// warmUp is how long a client works before its size counts. Subscriptions, connection pools
// and worker pools start on first use, which is no leak.
const warmUp = 5 * time.Second

// measure reports the size of the process every second.
func (c *client) measure(ctx context.Context) {
	time.Sleep(warmUp)
	for ctx.Err() == nil {
		runtime.GC()
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		c.say(event{Kind: "size", ID: int64(runtime.NumGoroutine()), At: now(), Value: int64(m.HeapAlloc)})
		time.Sleep(time.Second)
	}
}

func (c *client) open(ctx context.Context) lock.Locker {
	for timeout := 10 * time.Second; ctx.Err() == nil; timeout = openTimeout { // a fault may have silenced the first connection
		opening, cancel := context.WithTimeout(ctx, timeout)
		l, err := lock.Open(opening, c.URL, lock.TTL(c.TTL))
		cancel()
		if err == nil {
			return l
		}
		c.say(event{Kind: "closed", Err: err.Error()}) // a fault is under way
		time.Sleep(100 * time.Millisecond)
	}
	return nil
}

// promptness is how long a call may go on after its ctx has ended. It is much longer than
// the promised time, since the machine is busy.
const promptness = 3 * time.Second

// watch calls do, and reports a violation if do goes on for too long after due is closed.
// It counts only the time in which this process runs.
func (c *client) watch(what string, due <-chan struct{}, do func()) {
	done := make(chan struct{})
	go func() {
		select {
		case <-done:
			return
		case <-due:
		}
		for range promptness / (10 * time.Millisecond) {
			select {
			case <-done:
				return
			case <-time.After(10 * time.Millisecond):
			}
		}
		c.say(event{Kind: "broken", At: now(), Err: fmt.Sprintf("%s had not returned %v after its context was done", what, promptness)})
	}()
	do()
	close(done)
}

// now returns the time by a clock that is the same for all processes of the machine.
func now() time.Duration { return clock.Common() }
