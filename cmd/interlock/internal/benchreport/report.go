// Package benchreport shows the results of interlock bench as JSON and as a web page.
//
//   - Scripts read the JSON, so its keys stay. Times are in seconds.
//   - The page is one file. It has no scripts, and loads nothing.
package benchreport

import (
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/evaluate"
	"github.com/interlock-go/lock/internal/harness/torture"
)

// Report is an [evaluate.Report] as --json and --html show it.
type Report struct {
	Host    string         `json:"host"`
	Rounds  int            `json:"rounds"`
	For     time.Duration  `json:"-"`
	Callers int            `json:"callers"`
	Stores  []*Result      `json:"stores"`
	Ties    []evaluate.Tie `json:"within_spread"`
}

// Result has the measurements and guarantees of one store.
type Result struct {
	Name      string          `json:"name"`
	Server    string          `json:"server,omitempty"`
	TTL       torture.Seconds `json:"ttl_seconds"`
	P50       torture.Seconds `json:"p50_seconds"`
	P99       torture.Seconds `json:"p99_seconds"`
	Rates     []evaluate.Rate `json:"own_names"`
	OneName   float64         `json:"one_name_per_second"`
	Jain      float64         `json:"one_name_fairness"`
	Longest   torture.Seconds `json:"one_name_longest_wait_seconds"`
	HandOff   torture.Seconds `json:"hand_off_seconds"`
	Recovery  torture.Seconds `json:"recovery_seconds"`
	TokenP50  torture.Seconds `json:"token_p50_seconds,omitempty"`
	TokenP99  torture.Seconds `json:"token_p99_seconds,omitempty"`
	TokenMany float64         `json:"token_own_names_per_second,omitempty"`
	Fencing   lock.Fencing    `json:"fencing"`
	EndsBy    string          `json:"ends_by"`
	FIFO      bool            `json:"fifo"`
	Survives  string          `json:"survives"`
	Err       string          `json:"error,omitempty"`
	Many      float64         `json:"-"`
	Turns     []evaluate.Turn `json:"-"`

	opened bool // otherwise the guarantees are not known
}

// New converts r, and keeps the order of its stores.
func New(r *evaluate.Report) *Report {
	type seconds = torture.Seconds
	b := &Report{Host: r.Host, Rounds: r.Options.Rounds, For: r.Options.For, Callers: r.Options.Callers}
	b.Ties = append([]evaluate.Tie{}, r.Ties...) // a list in JSON, never null
	for _, x := range r.Results {
		g := x.Guarantees
		s := &Result{
			Name: x.Name, Server: r.Options.Servers[x.Name], TTL: seconds(x.TTL),
			P50: seconds(x.P50), P99: seconds(x.P99), Many: x.Many, Rates: r.Rates[x.Name],
			OneName: x.OneName, Jain: x.Jain, Longest: seconds(x.LongestOne), Turns: r.Turns[x.Name],
			HandOff: seconds(x.HandOff), Recovery: seconds(x.Recovery),
			TokenP50: seconds(x.TokenP50), TokenP99: seconds(x.TokenP99), TokenMany: x.TokenMany,
			Fencing: g.Fencing, EndsBy: g.Ends.String(), FIFO: g.FIFO, Survives: g.Survives.String(), opened: g.MaxTTL > 0,
		}
		if x.Failed != nil {
			s.Err = x.Failed.Error()
		}
		b.Stores = append(b.Stores, s)
	}
	return b
}
