package roundtrips

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/once"
	"github.com/interlock-go/lock/test/internal/catalog"
)

// timeout bounds each step.
const timeout = 2 * time.Minute

// load is a way to hold many locks.
type load struct {
	name     string
	oneName  bool // else each holder has its own
	detached bool // on etcd each such lock has its own lease, as if it had its own process
	option   lock.Option
}

const (
	manyReaders = "readers of one name"
	plainLocks  = "plain locks"
	readLocks   = "read locks"
)

// maxHolders limits the holders of one name. Some stores allow no more slots, and on some each
// new reader reads all the others, so that 10,000 need minutes to get the lock.
const maxHolders = 1000

var loads = []load{
	{name: manyReaders, oneName: true, option: lock.Shared()},
	{name: "slots of one name", oneName: true, option: lock.Slots(maxHolders)},
	{name: plainLocks, option: lock.Slots(1)},
	{name: readLocks, option: lock.Shared()},
	{name: "semaphores", option: lock.Slots(2)},
	{name: "detached locks", detached: true, option: lock.Detachable()},
}

// site is a store whose clients are measured.
type site struct {
	*catalog.Deployment

	locker    lock.Locker
	directURL string // without the route, for holders
}

// deploy starts a store with room for 10,000 locks, and opens a Locker through route.
func deploy(tb testing.TB, setup string, route func(addr string) string) *site {
	s, o := catalog.Named(setup), catalog.Options{Route: route}
	switch s.Page {
	case "redis", "redlock":
		o.Rights = []string{"+config|get", "+scan"}
	case "postgres":
		o.Settings = []string{"max_locks_per_transaction=1024"}
	}
	d := s.Deploy(tb, o)
	if s.Page == "redlock" {
		d.URL = catalog.WithQuery(d.URL, "quarantine=off&max_ttl=1h")
	}
	var direct []string
	for _, addr := range d.Addrs() {
		direct = append(direct, d.Route(addr), addr)
	}
	st := &site{Deployment: d, directURL: strings.NewReplacer(direct...).Replace(d.URL)}
	st.locker = st.open(tb, d.URL)
	return st
}

func (s *site) open(tb testing.TB, url string) lock.Locker {
	ctx, cancel := context.WithTimeout(tb.Context(), timeout)
	defer cancel()
	l, err := s.Open(ctx, url)
	expect.OK(tb, err)
	tb.Cleanup(func() { l.Close() })
	return l
}

// held is a load at a site.
type held struct {
	*site

	load   load
	prefix string   // of its names; empty if the store does not know names
	names  []string // one for each holder
}

// hold calls use while another Locker holds n locks, unless the store lacks locks of that kind.
func (s *site) hold(tb testing.TB, ld load, n int, use func(*held)) {
	ctx, cancel := context.WithTimeout(tb.Context(), timeout)
	defer cancel()
	readersAreCheap := s.Page == "redis" || s.Page == "redlock" || s.Page == "postgres"
	if unlimited := ld.name == manyReaders && readersAreCheap; ld.oneName && !unlimited {
		n = min(n, maxHolders)
	}
	h := &held{site: s, load: ld, prefix: fmt.Sprintf("%s/%d/", ld.name, n)}
	for i := range n {
		if ld.oneName {
			i = 0
		}
		h.names = append(h.names, fmt.Sprint(h.prefix, i))
	}
	if s.Page == "postgres" {
		h.prefix = ""
	}
	holder := s.open(tb, s.directURL)
	defer holder.Close()
	err := ld.takeAll(ctx, holder, h.names)
	if ld.detached && errors.Is(err, lock.ErrUnsupported) {
		return
	}
	expect.OK(tb, err)
	use(h)
}

func (ld load) takeAll(ctx context.Context, l lock.Locker, names []string) error {
	errs := make([]error, 64)
	var workers sync.WaitGroup
	for w := range errs {
		workers.Go(func() {
			for i := w; i < len(names) && errs[w] == nil; i += len(errs) {
				errs[w] = ld.take(ctx, l, names[i])
			}
		})
	}
	workers.Wait()
	return cmp.Or(errs...)
}

func (ld load) take(ctx context.Context, l lock.Locker, name string) error {
	h, err := l.Acquire(ctx, name, ld.option, lock.Owner(name))
	if err == nil && ld.detached {
		_, err = h.Detach(ctx, time.Hour)
	}
	return err
}

// call is something to measure.
type call struct {
	name    string
	run     func(context.Context, *held) error // fails unless the result is right
	applies func(*held) bool                   // nil means always
	// within calls measure with a Context for run. It may be nil.
	within func(ctx context.Context, h *held, measure func(context.Context)) error
}

var calls = []call{
	{name: "List", run: list},
	{name: "Inspect", run: inspect},
	{name: "once.Do", run: runOnce, applies: keepsRecords},
}

func isPlainOrRead(h *held) bool { return h.load.name == plainLocks || h.load.name == readLocks }

func keepsRecords(h *held) bool { return h.Page != "postgres" }

// measure passes meter a function that makes the call, unless c does not apply to h.
func (c call) measure(tb testing.TB, h *held, meter func(run func())) {
	if c.applies != nil && !c.applies(h) {
		return
	}
	ctx, cancel := context.WithTimeout(tb.Context(), timeout)
	defer cancel()
	report := func(err error) {
		if err != nil {
			tb.Errorf("%s with %d %s: %v", c.name, len(h.names), h.load.name, err)
		}
	}
	measure := func(ctx context.Context) { meter(func() { report(c.run(ctx, h)) }) }
	if c.within == nil {
		measure(ctx)
		return
	}
	report(c.within(ctx, h, measure))
}

func list(ctx context.Context, h *held) error {
	var found []lock.Entry
	for e, err := range lock.List(ctx, h.locker, h.prefix) {
		if err != nil {
			return err
		}
		found = append(found, e)
	}
	return checkHolders(found, h.listed())
}

func inspect(ctx context.Context, h *held) error {
	found, err := lock.Inspect(ctx, h.locker, h.names[0])
	if err != nil {
		return err
	}
	return checkHolders(found, h.inspected())
}

// listed returns how many entries a list has.
func (h *held) listed() int {
	if h.load.oneName && h.Page == "postgres" { // an entry is a session
		return 1
	}
	return len(h.names)
}

// inspected returns how many entries the first name has.
func (h *held) inspected() int {
	if !h.load.oneName {
		return 1
	}
	return h.listed()
}

func checkHolders(found []lock.Entry, want int) error {
	for _, e := range found {
		if e.Waits || e.Left <= 0 {
			return fmt.Errorf("not a holder with time left: %+v", e)
		}
	}
	if len(found) != want {
		return fmt.Errorf("found %d holders, want %d", len(found), want)
	}
	return nil
}

func runOnce(ctx context.Context, h *held) error {
	ran := false
	err := once.Do(ctx, h.locker, newJob(), time.Now().Truncate(time.Hour), func(context.Context, once.Run) error {
		ran = true
		return nil
	})
	if err == nil && !ran {
		return errors.New("the job did not run")
	}
	return err
}

func newJob() string { return "job/" + rand.Text() }
