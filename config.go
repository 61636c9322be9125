package lock

import (
	"cmp"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/interlock-go/lock/internal/base/duration"
	"github.com/interlock-go/lock/internal/base/textlist"
)

// Config is the part of a service's configuration that describes its Lockers.
//
// Deprecated: Use config.Config, which is the same type.
type Config struct {
	Lockers map[string]LockerConfig `json:"lockers" yaml:"lockers"`
}

// LockerConfig describes one Locker.
//
// Deprecated: Use config.Entry, which is the same type and documents the fields.
type LockerConfig struct {
	URL     Secret  `json:"url" yaml:"url"`
	Purpose Purpose `json:"purpose" yaml:"purpose"`

	Fencing Fencing       `json:"fencing,omitempty" yaml:"fencing,omitempty"`
	Shared  bool          `json:"shared,omitempty" yaml:"shared,omitempty"`
	Slots   bool          `json:"slots,omitempty" yaml:"slots,omitempty"`
	Records bool          `json:"records,omitempty" yaml:"records,omitempty"`
	Tickets bool          `json:"tickets,omitempty" yaml:"tickets,omitempty"`
	Leader  bool          `json:"leader,omitempty" yaml:"leader,omitempty"`
	Extend  bool          `json:"extend,omitempty" yaml:"extend,omitempty"`
	TTLs    textlist.List `json:"ttls,omitzero" yaml:"ttls,omitempty"`

	SecondURL   Secret        `json:"second_url,omitempty" yaml:"second_url,omitempty" toml:"second_url" mapstructure:"second_url" koanf:"second_url"`
	CopyRecords textlist.List `json:"copy_records,omitzero" yaml:"copy_records,omitempty" toml:"copy_records" mapstructure:"copy_records" koanf:"copy_records"`
	StartIfDown bool          `json:"start_if_down,omitempty" yaml:"start_if_down,omitempty" toml:"start_if_down" mapstructure:"start_if_down" koanf:"start_if_down"`
}

// Purpose says how much harm a second holder would do.
//
// Deprecated: Use config.Purpose, which is the same type.
type Purpose string

// Purposes of a lock. An entry must name one.
//
// Deprecated: Use config.Efficiency and config.Correctness.
const (
	PurposeEfficiency  Purpose = "efficiency"  // a nuisance: work is done twice
	PurposeCorrectness Purpose = "correctness" // damage: each write needs a fencing token
)

// Format prints the entry with its URLs as xxxxx. Without it, fmt would show the URL of a
// *LockerConfig in a struct when the verb does not fit a pointer, such as %s.
func (e LockerConfig) Format(f fmt.State, verb rune) {
	type bare LockerConfig
	fmt.Fprintf(f, fmt.FormatString(f, verb), bare(e))
}

// Format prints the Config with its URLs as xxxxx; see LockerConfig.Format.
func (c Config) Format(f fmt.State, verb rune) {
	type bare Config
	fmt.Fprintf(f, fmt.FormatString(f, verb), bare(c))
}

// entryConfig is a LockerConfig whose texts are parsed.
type entryConfig struct {
	LockerConfig
	name string
	ttls []time.Duration
}

// parse also returns all mistakes in e that do not depend on its store.
func (e LockerConfig) parse(name string) (*entryConfig, []error) {
	var mistakes []error
	mistake := func(format string, args ...any) {
		mistakes = append(mistakes, fmt.Errorf("%w: %s", ErrInvalid, fmt.Sprintf(format, args...)))
	}
	e.Purpose = Purpose(strings.ToLower(strings.TrimSpace(string(e.Purpose))))
	switch e.Purpose {
	case PurposeEfficiency:
		if e.Fencing != FencingNone {
			mistake("fencing %v requires purpose correctness", e.Fencing)
		}
	case PurposeCorrectness:
		e.Fencing = cmp.Or(e.Fencing, FencingConsensus)
		if e.Fencing > FencingConsensus {
			mistake("fencing %v (have volatile, durable, consensus)", e.Fencing)
		}
		if e.Shared || e.Slots {
			mistake("fencing tokens require an exclusive lock: put shared and slots in a second entry with the same URL and the purpose efficiency")
		}
		if e.StartIfDown {
			mistake("start_if_down requires purpose efficiency")
		}
	default:
		mistake("unknown purpose %q: use efficiency if a second holder only wastes work, correctness if it would corrupt data", string(e.Purpose))
	}
	if strings.TrimSpace(string(e.SecondURL)) == "" {
		e.SecondURL, e.CopyRecords = "", textlist.List{}
	} else if e.Tickets {
		mistakes = append(mistakes, fmt.Errorf("tickets: %w: a lock on two stores cannot be detached: do without tickets while second_url is set", ErrUnsupported))
	}
	for _, job := range textlist.Items(e.CopyRecords) {
		if err := checkName(job); err != nil {
			mistakes = append(mistakes, fmt.Errorf("copy_records: %w", err))
		}
	}
	parsed := &entryConfig{LockerConfig: e, name: name}
	for _, text := range textlist.Items(e.TTLs) {
		ttl, ok := duration.Parse(text)
		if !ok || ttl <= 0 {
			mistake("ttls: %.32q is not a positive duration with a unit, such as 30s, 5m or 24h", text)
		}
		parsed.ttls = append(parsed.ttls, ttl)
	}
	return parsed, mistakes
}

// entryErrors names the entries before each error that is not nil, and joins the errors.
func entryErrors(errs []error, names ...string) error {
	var named []error
	for _, err := range errs {
		if err != nil {
			named = append(named, entryError(err, names...))
		}
	}
	return errors.Join(named...)
}

// entryError names the entries that an error is about.
func entryError(err error, names ...string) error {
	return &namedError{names, err}
}

type namedError struct {
	names []string
	err   error
}

func (e *namedError) Error() string { return "locker " + quoted(e.names) + ": " + e.err.Error() }
func (e *namedError) Unwrap() error { return e.err }

func quoted(names []string) string {
	q := make([]string, len(names))
	for i, name := range names {
		q[i] = strconv.Quote(name)
	}
	return strings.Join(q, ", ")
}
