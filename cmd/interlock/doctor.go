package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/cmd/interlock/internal/environ"
	"github.com/interlock-go/lock/cmd/interlock/internal/exitcode"
	"github.com/interlock-go/lock/cmd/interlock/internal/format"
	"github.com/interlock-go/lock/cmd/interlock/internal/redact"
	"github.com/interlock-go/lock/cmd/interlock/internal/report"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/contract"
	"github.com/interlock-go/lock/internal/engine/settings"
	"github.com/interlock-go/lock/internal/feature/private"
	"github.com/interlock-go/lock/internal/harness/bench"
	"github.com/interlock-go/lock/internal/storekit/checkup"
	"github.com/interlock-go/lock/internal/storekit/connhint"
)

const doctorLong = `Doctor checks a store's configuration and state, and prints each problem with its
effect on locks and a fix. It changes nothing, but on S3 and on a Redis Cluster
with replicas it writes and deletes a test entry.

Problems marked "!" can break mutual exclusion or make locks unavailable. Lines marked
"?" are checks prevented by a missing permission or a server setting, and lines marked "-"
are notes. Neither affects the exit code. With --json, each finding has a message, an
impact, a fix and a severity: critical ("!"), warning, skipped ("?") or info ("-").

With --second-url or LOCK_SECOND_URL, doctor checks a move: each store, whether they work
together, what each lacks compared with the other, and the token base. To see the tokens,
it briefly takes the lock "interlock-doctor" on each store, which may create a table or
prefix as any program's first lock would. Arguments are then the names of jobs, whose
records must be on both stores. Doctor never copies them. If a job's name is a URL,
pass the stores in --url and --second-url.

A missing or low token_base is a problem. Pass the old store in --url, and the new one in
--second-url. With LOCK_SECOND_URL or --config, or once step 2 has switched the tokens,
the first URL counts as the new store if it has the higher base.

With --config, doctor checks every entry and its needs, and exits with the highest code.
An entry with a second_url is a move, whose jobs are those in copy_records.

Exit codes:

      0  no problems found
      1  problems found
     64  invalid arguments, file or URL
     69  store unavailable, or access denied`

func newDoctor(code *int) *cobra.Command {
	var asJSON bool
	var flagURLs []string
	var s stores
	cmd := &cobra.Command{
		Use:   "doctor [flags] [URL... | JOB...]",
		Short: "Check a store's configuration, or a move to another store",
		Long:  doctorLong,
		Example: "  interlock doctor\n  interlock doctor redis://10.0.0.5:6379 postgres://db/app\n" +
			"  interlock doctor --url redis://10.0.0.5:6379 --second-url etcd://10.0.0.6:2379 nightly-report",
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			if usesConfig(cmd) {
				*code, err = examineConfig(cmd, args, asJSON)
				return err
			}
			urls, jobs, err := doctorArgs(cmd, &s, flagURLs, args)
			if err != nil {
				return err
			}
			ctx, interrupted := interruptible()
			for i, url := range urls {
				*code = max(*code, examine(ctx, cmd, &examined{url: url, position: positionOf(i, urls)}, asJSON))
			}
			if len(urls) == 0 {
				typed := typedStores(cmd)
				if len(args) > len(jobs) { // the first store is an argument
					typed.url = s.url
				}
				*code = examineMove(ctx, cmd, s, typed, jobs, asJSON)
			}
			if s := interrupted(); s != nil {
				*code = exitcode.OfSignal(s)
			}
			return nil
		},
	}
	cmd.Flags().StringArrayVar(&flagURLs, "url", nil, "store URL, like an argument; may be repeated (default $LOCK_URL)")
	s.addFlags(cmd, anyLockers)
	cmd.Flags().BoolVar(&asJSON, "json", false, "print one JSON object per finding")
	return cmd
}

// doctorArgs returns the stores to check one by one. If there are none, s is a move to check.
func doctorArgs(cmd *cobra.Command, s *stores, flagURLs, args []string) (urls, jobs []string, err error) {
	urls = flagURLs
	moving := environ.GivenSecond(s.second) != ""
	bothInFlags := len(flagURLs) == 1 && driver.TrimURL(s.second) != ""
	for _, arg := range args {
		if bothInFlags || moving && !strings.Contains(arg, "://") && len(redact.PasswordsIn(arg)) == 0 {
			jobs = append(jobs, arg)
		} else {
			urls = append(urls, arg)
		}
	}
	if err := checkNames(cmd, jobs); err != nil {
		return nil, nil, err
	}
	asksForMove := driver.TrimURL(s.second) != "" || len(jobs) > 0
	switch {
	case len(urls) == 0:
	case !moving:
		return urls, nil, nil
	case len(urls) == 1 && (asksForMove || len(flagURLs) == 1):
		s.url = urls[0]
	case asksForMove:
		return nil, nil, misuse{cmd, errors.New("a move has one URL beside the second")}
	default:
		report.Text().Warn("second-url", "checking only the stores that are listed; to check the move that LOCK_SECOND_URL stands for, list none")
		return urls, nil, nil
	}
	if err := s.resolve(cmd); err != nil || moving {
		return nil, jobs, err
	}
	return []string{s.url}, nil, nil
}

// examined is a store that doctor checks.
type examined struct {
	url      string
	role     string // in a move: "first" or "second"
	position string // among several stores, such as "URL 2" or "second URL"
	entry    *entry // whose needs the store must meet; may be nil

	// checkUp sets these.
	scheme string
	traits driver.Traits // zero if the store did not open

	grave bool // examine has printed a grave problem
}

// label names the store in messages.
func (e *examined) label() string {
	if e.position == "" {
		return e.scheme
	}
	return e.scheme + " (" + e.position + ")"
}

// heading is label with the address, which errors have already and findings may lack.
func (e *examined) heading() string {
	if server := bench.ServerOf(e.url); server != "" && e.position != "" {
		return e.label() + " at " + server
	}
	return e.label()
}

// examine checks one store, prints its findings, and returns the exit code.
func examine(ctx context.Context, cmd *cobra.Command, e *examined, asJSON bool) int {
	ctx, cancel := context.WithTimeout(ctx, 2*attemptTimeout)
	defer cancel()
	all, err := e.checkUp(ctx)
	if errors.Is(err, lock.ErrInvalid) {
		if e.role == "" && e.url != "" && !strings.ContainsAny(e.url, "/.:=") {
			err = fmt.Errorf("%w; the name of a job needs --second-url or LOCK_SECOND_URL", err)
		}
		return reportMisuse(report.Text(), cmd, ofStore(e.position, err))
	}
	e.grave = slices.ContainsFunc(all, func(f checkup.Finding) bool { return f.Grave })
	if perr := printFindings(cmd.OutOrStdout(), e, all, err == nil, asJSON); perr != nil {
		report.Text().Fail("output", perr.Error())
		return exitcode.OS
	}
	if err != nil {
		report.Text().Fail("unavailable", e.label()+": "+err.Error())
		if errors.Is(err, lock.ErrUnavailable) {
			report.Text().Warn("dead-store", "if this store will not come back, see docs/migrating.md#leave-a-dead-store")
		}
		return exitcode.Unavailable
	}
	if hasProblem(all) {
		return exitcode.Findings
	}
	return 0
}

func hasProblem(all []checkup.Finding) bool {
	return slices.ContainsFunc(all, func(f checkup.Finding) bool { return !f.Unchecked && !f.Note })
}

func (e *examined) checkUp(ctx context.Context) (all []checkup.Finding, err error) {
	if err := private.ValidateParams(e.url); err != nil {
		return nil, err
	}
	url := strings.TrimSuffix(driver.TrimURL(e.url), "?")
	u, open, err := driver.Find(url)
	if err != nil {
		return nil, err
	}
	// A server that evicts would fail to open, which hides all other findings.
	if slices.Contains([]string{"redis", "rediss", "valkey", "valkeys", "unix", "redlock", "redlocks"}, u.Scheme) && !u.Has("eviction") {
		separator := "?"
		if strings.Contains(url, "?") {
			separator = "&"
		}
		if u, open, err = driver.Find(url + separator + "eviction=allow"); err != nil {
			return nil, err
		}
	}
	e.scheme = u.Scheme
	log := report.New(report.Options{}).Logger()
	params, err := settings.ReadParams(u)
	if err != nil {
		return nil, err
	}
	s, err := open.Open(contract.WithLogger(contract.WithReadOnly(ctx), log), u)
	if errors.Is(err, lock.ErrUnsupported) || errors.Is(err, checkup.ErrReplica) {
		return append(all, checkup.Finding{Grave: true, What: err.Error(), Why: "locks cannot be acquired on this server", Mend: "see the store's requirements in docs/backends"}), nil
	} else if err != nil {
		return all, connhint.ForURL(u.Scheme, err)
	}
	e.traits = s.Traits()
	if l, err := lock.New(s, params, lock.Logger(log)); err != nil {
		defer s.Close() //nolint:errcheck // it has no locks
		all = append(all, checkup.Finding{Grave: true, What: err.Error(), Why: "lock.Open rejects this URL", Mend: "correct the URL parameter"})
	} else {
		defer l.Close()
		if e.entry != nil {
			all = append(all, e.entry.unmetNeeds(l)...)
		}
	}
	patient, ok := s.(checkup.Patient)
	if !ok {
		return all, nil // the store has no settings to check
	}
	found, err := patient.Checkup(ctx)
	return append(all, found...), err
}

func printFindings(w io.Writer, e *examined, all []checkup.Finding, whole, asJSON bool) error {
	if asJSON {
		out := json.NewEncoder(w)
		for _, f := range all {
			line := newFindingJSON(e.scheme, f)
			line.Role = e.role
			if err := out.Encode(line); err != nil {
				return err
			}
		}
		return nil
	}
	var b strings.Builder
	onlyNotes := !slices.ContainsFunc(all, func(f checkup.Finding) bool { return !f.Note })
	switch {
	case len(all) == 0 && whole && e.scheme == "memory":
		fmt.Fprintf(&b, "%s: no problems found, but %s\n", e.heading(), memoryLimit)
	case onlyNotes && whole && e.scheme == "file":
		fmt.Fprintf(&b, "%s: no problems found, but its locks exclude no other host\n", e.heading())
	case onlyNotes && whole:
		fmt.Fprintf(&b, "%s: no problems found\n", e.heading())
	case whole && !hasProblem(all):
		fmt.Fprintf(&b, "%s: no problems found, but some checks were skipped\n", e.heading())
	case e.position != "" && len(all) > 0:
		fmt.Fprintf(&b, "%s:\n", e.heading())
	}
	for _, f := range all {
		b.WriteString(findingText(f))
	}
	_, err := io.WriteString(w, b.String())
	return err
}

func findingText(f checkup.Finding) string {
	mark := " "
	switch {
	case f.Unchecked:
		mark = "? not checked:"
	case f.Note:
		mark = "- note:"
	case f.Grave:
		mark = "!"
	}
	return fmt.Sprintf("%s %s\n    why: %s\n    fix: %s\n", mark, format.OneLine(f.What), format.OneLine(f.Why), format.OneLine(f.Mend))
}
