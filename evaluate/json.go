package evaluate

import (
	"encoding/json"

	"github.com/interlock-go/lock"
)

// Scripts read the JSON of interlock bench, so these keys stay.

type reportJSON struct {
	Host    string       `json:"host"`
	Rounds  int          `json:"rounds"`
	Callers int          `json:"callers"`
	Stores  []resultJSON `json:"stores"`
	Ties    []Tie        `json:"within_spread"`
}

type resultJSON struct {
	Name   string `json:"name"`
	Store  string `json:"store"`
	Server string `json:"server,omitempty"`
	Err    string `json:"error,omitempty"`

	TTL      float64 `json:"ttl_seconds"`
	P50      float64 `json:"p50_seconds"`
	P99      float64 `json:"p99_seconds"`
	Many     float64 `json:"own_names_per_second"`
	Rates    []Rate  `json:"own_names"`
	OneName  float64 `json:"one_name_per_second"`
	Jain     float64 `json:"one_name_fairness"`
	Longest  float64 `json:"one_name_longest_wait_seconds"`
	HandOff  float64 `json:"hand_off_seconds"`
	Recovery float64 `json:"recovery_seconds"`

	TokenP50     float64 `json:"token_p50_seconds,omitempty"`
	TokenP99     float64 `json:"token_p99_seconds,omitempty"`
	TokenMany    float64 `json:"token_own_names_per_second,omitempty"`
	TokenOneName float64 `json:"token_one_name_per_second,omitempty"`
	TokenHandOff float64 `json:"token_hand_off_seconds,omitempty"`
	WorkMany     float64 `json:"work_own_names_per_second,omitempty"`
	WorkOneName  float64 `json:"work_one_name_per_second,omitempty"`

	Failover *failoverJSON `json:"failover,omitempty"`

	Fencing              lock.Fencing `json:"fencing"`
	EndsBy               string       `json:"ends_by"`
	FIFO                 bool         `json:"fifo"`
	Survives             string       `json:"survives"`
	ConfiguredTTL        float64      `json:"configured_ttl_seconds"`
	MinTTL               float64      `json:"min_ttl_seconds"`
	MaxTTL               float64      `json:"max_ttl_seconds"`
	EndsWithConnection   bool         `json:"ends_with_connection"`
	RecoveryGrowsWithTTL bool         `json:"recovery_grows_with_ttl"`
	TokensAlwaysOn       bool         `json:"tokens_always_on,omitempty"`

	// The features, named as a config entry asks for them.
	Extend  bool `json:"extend"`
	Shared  bool `json:"shared"`
	Slots   bool `json:"slots"`
	Records bool `json:"records"`
	Tickets bool `json:"tickets"`
}

type failoverJSON struct {
	LockKept   bool    `json:"lock_kept"`
	TwoHolders bool    `json:"two_holders"`
	Outage     float64 `json:"outage_seconds"`
}

// MarshalJSON returns what "interlock bench --json" prints. Times are in seconds.
func (r Report) MarshalJSON() ([]byte, error) {
	out := reportJSON{Host: r.Host, Rounds: r.Options.Rounds, Callers: r.Options.Callers, Ties: append([]Tie{}, r.Ties...)} // never null
	for _, x := range r.Results {
		store := x.asJSON()
		store.Server = r.Options.Servers[x.Name]
		store.Rates = r.Rates[x.Name]
		out.Stores = append(out.Stores, store)
	}
	return json.Marshal(out)
}

// MarshalJSON returns one of the stores of [Report.MarshalJSON], without its server and its Rates.
func (r Result) MarshalJSON() ([]byte, error) { return json.Marshal(r.asJSON()) }

func (r Result) asJSON() resultJSON {
	g := r.Guarantees
	out := resultJSON{
		Name: r.Name, Store: g.Backend, TTL: r.TTL.Seconds(),
		P50: r.P50.Seconds(), P99: r.P99.Seconds(), Many: r.Many, OneName: r.OneName, Jain: r.Jain,
		Longest: r.LongestOne.Seconds(), HandOff: r.HandOff.Seconds(), Recovery: r.Recovery.Seconds(),
		TokenP50: r.TokenP50.Seconds(), TokenP99: r.TokenP99.Seconds(), TokenMany: r.TokenMany,
		TokenOneName: r.TokenOneName, TokenHandOff: r.TokenHandOff.Seconds(), WorkMany: r.WorkMany, WorkOneName: r.WorkOneName,
		Fencing: g.Fencing, EndsBy: g.Ends.String(), FIFO: g.FIFO, Survives: g.Survives.String(),
		ConfiguredTTL: r.ConfiguredTTL.Seconds(), MinTTL: g.MinTTL.Seconds(), MaxTTL: g.MaxTTL.Seconds(),
		EndsWithConnection: r.EndsWithConnection, RecoveryGrowsWithTTL: r.RecoveryGrowsWithTTL, TokensAlwaysOn: r.TokensAlwaysOn,
		Extend: g.Extend, Shared: g.Shared, Slots: g.Slots, Records: g.Records, Tickets: g.Detach,
	}
	if r.Failed != nil {
		out.Err = r.Failed.Error()
	}
	if f := r.Failover; f != nil {
		out.Failover = &failoverJSON{LockKept: f.LockKept, TwoHolders: f.TwoHolders, Outage: f.Outage.Seconds()}
	}
	return out
}
