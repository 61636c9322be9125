package catalog

import (
	"context"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/testserver"
)

func redlockSetups() []Setup {
	return []Setup{{Name: "redlock", Page: "redlock", deploy: deployRedlock}}
}

func deployRedlock(t testing.TB, o Options) *Deployment {
	var addrs []string
	r := &Redis{Options: redisOptions(t, o)}
	for range 3 {
		server := testserver.NeedRedis(t, r.Options)
		r.Masters, addrs = append(r.Masters, server), append(addrs, server.Addr())
		r.Options.CertsOf = r.Masters[0]
	}
	d := r.deployment(o.url("redlock", addrs...))
	d.FencedURL = WithQuery(d.URL, "fencing=counter")
	return d
}

// AwaitQuarantine returns once new servers grant locks, which those of Redlock do not at first.
func (d *Deployment) AwaitQuarantine(t testing.TB) {
	if d.Page != "redlock" {
		return
	}
	l, err := d.Open(bounded(t), d.URL)
	must(t, err)
	defer l.Close()
	must(t, lock.Do(bounded(t), l, t.Name(), func(context.Context, *lock.Handle) error { return nil }))
	time.Sleep(5 * time.Second) // for the server that was not needed for a majority
}
