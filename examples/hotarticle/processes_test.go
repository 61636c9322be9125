package hotarticle

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"sync"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/fence"
	"github.com/interlock-go/lock/internal/harness/child"
)

// sellerVariable makes the test binary a seller. It holds a sellerConfig as JSON.
const sellerVariable = "HOTARTICLE_SELLER"

type sellerConfig struct {
	LockURL, DatabaseURL, SKU string
	PauseAt                   string // a statement before which the seller reports, and waits for Resume
}

// request is a line of a seller's input.
type request struct {
	ID       string
	Quantity int
	HangUp   time.Duration // if not 0, the buyer leaves after this time
	Resume   bool
}

// answer is a line of a seller's output.
type answer struct {
	Request request
	Outcome string
	Error   string
}

// The outcomes of an answer.
const (
	sold       = "sold"
	soldOut    = "sold out"
	notWritten = "not written"
	unknown    = "unknown"
	pausing    = "pausing"
)

func TestMain(m *testing.M) {
	config := os.Getenv(sellerVariable)
	if config == "" {
		m.Run()
	} else if err := runSeller(config); err != nil {
		log.Fatal(err)
	}
}

// runSeller calls Buy for each request, concurrently, until its input ends.
func runSeller(configJSON string) error {
	var config sellerConfig
	if err := json.Unmarshal([]byte(configJSON), &config); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	var output sync.Mutex
	report := func(a answer) {
		output.Lock()
		defer output.Unlock()
		if err := json.NewEncoder(os.Stdout).Encode(a); err != nil {
			panic(err)
		}
	}
	resumed, resume := context.WithCancel(ctx)
	defer resume()
	var h *hook
	if config.PauseAt != "" {
		h = &hook{prefix: config.PauseAt, run: func() {
			report(answer{Outcome: pausing})
			<-resumed.Done()
		}}
	}
	db, err := openDB(config.DatabaseURL, h)
	if err != nil {
		return err
	}
	defer db.Close()
	locker, err := lock.Open(ctx, config.LockURL)
	if err != nil {
		return err
	}
	defer locker.Close()
	inventory, err := lock.Fenced(locker, lock.FencingVolatile)
	if err != nil {
		return err
	}
	c := New(Fenced(inventory, db))
	for input := json.NewDecoder(os.Stdin); ; {
		var r request
		switch err := input.Decode(&r); {
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return err
		case r.Resume:
			resume()
		default:
			go func() { report(r.buy(ctx, c, config.SKU)) }()
		}
	}
}

func (r request) buy(ctx context.Context, c *Counter, sku string) answer {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if r.HangUp > 0 {
		time.AfterFunc(r.HangUp, cancel)
	}
	switch err := c.Buy(ctx, r.ID, sku, r.Quantity); {
	case err == nil:
		return answer{r, sold, ""}
	case errors.Is(err, fence.ErrUnconfirmed):
		return answer{r, unknown, err.Error()}
	case errors.Is(err, ErrSoldOut):
		return answer{r, soldOut, ""}
	default:
		return answer{r, notWritten, err.Error()}
	}
}

// startSeller starts a process that sends its answers to a channel.
func (s shop) startSeller(t *testing.T, answers chan<- answer, lockURL, pauseAt string) *child.Process {
	t.Helper()
	config, err := json.Marshal(sellerConfig{lockURL, s.store.ServerURL, s.sku, pauseAt})
	must(t, err)
	p, err := child.Start(child.Self(sellerVariable+"="+string(config)), func(line []byte) bool {
		var a answer
		if json.Unmarshal(line, &a) != nil {
			return false
		}
		select {
		case answers <- a:
		case <-s.ctx.Done():
		}
		return true
	})
	must(t, err)
	t.Cleanup(func() {
		p.Kill()
		if t.Failed() || p.BrokeDown() != "" {
			t.Errorf("the output of a seller: %s", p.Output())
		}
	})
	return p
}

func (s shop) next(t *testing.T, answers <-chan answer) answer {
	t.Helper()
	select {
	case a := <-answers:
		return a
	case <-s.ctx.Done():
		t.Fatal("timed out waiting for a seller's answer")
		return answer{}
	}
}

// The orders ask for about twice the stock. Every third buyer hangs up, and some of the others send
// their order to two processes at once. An unknown outcome is settled by one repeat.
func (s shop) threeProcesses(t *testing.T) {
	const initial, orders, inFlight = 1000, 1200, 60
	s.stock(t, initial)
	answers := make(chan answer, 2*orders)
	var sellers []*child.Process
	for range 3 {
		sellers = append(sellers, s.startSeller(t, answers, s.store.URL, ""))
	}
	sent, answered := 0, 0
	send := func(r request) {
		must(t, sellers[sent%len(sellers)].Tell(r))
		sent++
	}
	sales, outcomes := make(map[string]int), make(map[string]int)
	var refused []request
	receive := func() {
		a := s.next(t, answers)
		answered++
		outcomes[a.Outcome]++
		switch r := a.Request; {
		case a.Outcome == sold:
			sales[r.ID] = r.Quantity
		case a.Outcome == soldOut:
			refused = append(refused, r)
		case r.HangUp == 0:
			t.Errorf("a buyer who did not hang up got %+v", a)
		case a.Outcome == unknown:
			send(request{ID: r.ID, Quantity: r.Quantity})
		}
	}
	for i := range orders {
		r := request{ID: fmt.Sprint("order-", i), Quantity: 1 + i%4}
		if i%3 == 0 {
			r.HangUp = time.Duration(1+i%20) * time.Millisecond
		} else if i%5 == 0 {
			send(r)
		}
		send(r)
		for sent-answered >= inFlight {
			receive()
		}
	}
	for answered < sent {
		receive()
	}
	t.Logf("%v in %d transactions", outcomes, s.transactions(t))
	s.wantSales(t, initial, sales)
	if available := s.available(t); available != 0 {
		t.Errorf("%d are left, want the article sold out", available)
	}
	for _, r := range refused {
		if sales[r.ID] != 0 {
			t.Errorf("%s was both sold and refused", r.ID)
		}
	}
}

// A process is stopped inside its transaction until its lock has expired and another process has sold.
// The stock suffices for both, so no constraint refuses the late write: only the fence does.
func (s shop) pausedHolder(t *testing.T, pauseAt string) {
	if !child.CanStop {
		t.Skip("this system cannot stop a process")
	}
	s.stock(t, 10)
	answers := make(chan answer, 1)
	wantOutcome := func(what, outcome string) {
		t.Helper()
		if a := s.next(t, answers); a.Outcome != outcome {
			t.Fatalf("%s: got %+v, want %s", what, a, outcome)
		}
	}
	paused := s.startSeller(t, answers, s.store.URL+"&ttl=3s", pauseAt)
	other := s.startSeller(t, answers, s.store.URL, "")
	late := request{ID: "late", Quantity: 1}
	must(t, paused.Tell(late))
	wantOutcome("the first holder", pausing)
	must(t, paused.Stop())
	must(t, other.Tell(request{ID: "other", Quantity: 2}))
	wantOutcome("the next holder", sold)

	must(t, paused.Continue())
	must(t, paused.Tell(request{Resume: true}))
	a := s.next(t, answers)
	mayBeUnknown := pauseAt == atCommit && a.Outcome == unknown
	if a.Outcome != notWritten && !mayBeUnknown {
		t.Errorf("the paused holder got %+v, want a failure", a)
	}
	s.wantSales(t, 10, map[string]int{"other": 2})

	must(t, paused.Tell(late))
	wantOutcome("the repeat", sold)
	s.wantSales(t, 10, map[string]int{"other": 2, "late": 1})
}
