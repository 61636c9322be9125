package conformance_test

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
)

func init() { driver.Register(openStore, "teststore") }

// storeClient is the client of a store: it dials for each request, and polls.
type storeClient struct {
	addr, user, pass string
	pool             *pool // if not nil, it keeps connections instead
}

func openStore(ctx context.Context, u *driver.URL) (driver.Store, error) {
	flaw := u.Str("flaw", "")
	pooled := u.Str("pool", "") != ""
	jobs, prefix := u.Str("jobs", "") != "", u.Str("prefix", "")
	if len(u.Hosts) != 1 || u.Path != "" {
		u.Mistake("want teststore://user:password@host:port")
	}
	if err := u.Check(); err != nil {
		return nil, err
	}
	b := &storeClient{addr: u.Addrs("")[0]}
	b.user = u.User
	b.pass, _ = u.Password()
	if pooled {
		b.pool = newPool(flaw)
	}
	if _, err := b.ask(ctx, question{Op: "ping"}); err != nil {
		return nil, errors.Join(err, b.Close())
	}
	if jobs {
		return &jobClient{b, flaw, prefix}, nil
	}
	return flawed(b, flaw), nil
}

// ask makes one request. Its error is ErrUnavailable, unless the server refuses the user.
func (b *storeClient) ask(ctx context.Context, q question) (a answerLine, err error) {
	bound := 900 * time.Millisecond // below what the checks of outages have the network or the server silent for
	if q.Op == "ping" {
		bound = 5 * time.Second
	}
	ctx, cancel := context.WithTimeout(ctx, bound)
	defer cancel()
	defer func() {
		if b.pool.callsRefusal(err) {
			err = fmt.Errorf("%w: %w", lock.ErrRefused, err)
		} else if err != nil && a.Outcome != "denied" {
			err = fmt.Errorf("%w: %w", driver.ErrUnavailable, err)
		}
	}()
	q.User, q.Pass = b.user, b.pass
	q.Now = time.Now()
	c, err := b.pool.get(ctx, b.addr)
	if err != nil {
		return a, errors.Join(errNotSent, err)
	}
	stop := context.AfterFunc(ctx, func() { c.Close() })
	defer func() { b.pool.put(c, stop() && err == nil) }()
	if err := json.NewEncoder(c).Encode(q); err != nil {
		return a, err
	}
	line, err := bufio.NewReader(c).ReadBytes('\n')
	if err != nil {
		return a, err
	}
	if err := json.Unmarshal(line, &a); err != nil {
		return a, err
	}
	if a.Outcome == "denied" {
		return a, errors.New("wrong user or password")
	}
	return a, nil
}

var errNotSent = errors.New("nothing was sent")

func (b *storeClient) Traits() driver.Traits {
	return driver.Traits{Guarantees: driver.Guarantees{
		Backend: "teststore", Fencing: driver.FencingDurable, Ends: driver.EndsClock,
		MinTTL: 100 * time.Millisecond, MaxTTL: time.Hour, Extend: true, Shared: true, Slots: true, Survives: driver.FaultRestart | driver.FaultClock,
	}, Slack: 2 * time.Millisecond}
}

func (b *storeClient) Close() error {
	b.pool.close()
	return nil
}

func (b *storeClient) Do(ctx context.Context, claims []*driver.Claim) {
	c := claims[0]
	op := [...]string{driver.Take: "acquire", driver.Renew: "renew", driver.Free: "release"}[c.Op]
	a, err := b.ask(ctx, question{Op: op, Key: []byte(c.Name), ID: c.ID, Owner: c.Owner, TTL: c.TTL, Keep: c.Keep, Wait: c.Queue, Others: c.Others})
	switch {
	case errors.Is(err, errNotSent) && c.Op == driver.Take && c.Data == nil:
		c.Answer = driver.Answer{State: driver.Gone, Err: err}
	case err != nil:
		c.Data = "asked" // so something may be there
		c.Answer = driver.Answer{Err: err}
	case a.Outcome == "held":
		c.Answer = driver.Answer{State: driver.Held, Holder: a.Owner, Left: a.Left, Again: 80 * time.Millisecond}
	case a.Outcome == "lost" && c.Op == driver.Take:
		c.Answer = driver.Answer{State: driver.Gone, Err: fmt.Errorf("%w: the request came after its release", driver.ErrUnavailable)}
	case a.Outcome == "lost":
		c.Answer = driver.Answer{State: driver.Gone, Err: driver.ErrTaken}
	case a.Outcome == "revoked":
		c.Answer = driver.Answer{State: driver.Gone, Err: driver.ErrRevoked}
	case c.Op == driver.Free && c.Keep == 0:
		c.Answer = driver.Answer{State: driver.Gone}
	default:
		c.Answer = driver.Answer{State: driver.Granted, Token: a.Token, Slot: a.Slot}
	}
}
