package benchmarks

import (
	"flag"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/test/internal/latency"
)

// The round-trip times of the page.
const (
	near     = time.Millisecond
	loopback = time.Duration(0)
	far      = 20 * time.Millisecond
)

const maxRTT = 100 * time.Millisecond // beyond it, the other libraries' default timeouts decide

var chosenRTT = near

func init() {
	flag.Func("rtt", "the round-trip `time` that a proxy adds before each server; 0 for none (default 1ms)", func(value string) (err error) {
		chosenRTT, err = parseRTT(value)
		return err
	})
}

func parseRTT(value string) (time.Duration, error) {
	rtt, err := time.ParseDuration(value)
	if err != nil || rtt < 0 || rtt > maxRTT {
		return 0, fmt.Errorf("want a round-trip time up to %v, such as 500us or 20ms, or 0 for loopback", maxRTT)
	}
	return rtt, nil
}

func rttName(rtt time.Duration) string {
	if rtt == loopback {
		return "loopback"
	}
	return rtt.String()
}

// rtts returns -rtt, or with -update each round-trip time at which the page shows t.
func (t *table) rtts() []time.Duration {
	if *update && inSummary(t) {
		return summaryRTTs
	}
	return []time.Duration{chosenRTT}
}

// rowsAt returns the contestants at a round-trip time. The summary needs no other library.
func (t *table) rowsAt(rtt time.Duration) []contestant {
	return slices.DeleteFunc(slices.Clone(t.rows), func(c contestant) bool {
		return rtt != chosenRTT && c.name != interlock.name && c.name != t.reference()
	})
}

// behindProxies takes a URL, or a list of host:port with commas.
func behindProxies(b *testing.B, addr string, rtt time.Duration) string {
	route := latency.Route(b, rtt)
	if strings.Contains(addr, "://") {
		u, err := url.Parse(addr)
		expect.OK(b, err)
		if query := u.Query(); query.Has("endpoint") { // the host of an S3 URL is its bucket
			query.Set("endpoint", behindProxies(b, query.Get("endpoint"), rtt))
			u.RawQuery = query.Encode()
		} else {
			u.Host = route(u.Host)
		}
		return u.String()
	}
	addrs := strings.Split(addr, ",")
	for i := range addrs {
		addrs[i] = route(addrs[i])
	}
	return strings.Join(addrs, ",")
}

func TestParseRTT(t *testing.T) {
	for value, want := range map[string]time.Duration{"0": loopback, "500us": near / 2, "100ms": maxRTT} {
		if got, err := parseRTT(value); got != want || err != nil {
			t.Errorf("%q: got %v, %v, want %v", value, got, err, want)
		}
	}
	for _, value := range []string{"", "1", "-1ms", "1s", "1 ms", "fast"} {
		if got, err := parseRTT(value); err == nil {
			t.Errorf("%q: got %v, want an error", value, got)
		}
	}
}
