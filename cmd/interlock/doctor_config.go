package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/cmd/interlock/internal/exitcode"
	"github.com/interlock-go/lock/cmd/interlock/internal/format"
	"github.com/interlock-go/lock/cmd/interlock/internal/report"
	"github.com/interlock-go/lock/internal/contract"
	"github.com/interlock-go/lock/internal/feature/private"
	"github.com/interlock-go/lock/internal/storekit/checkup"
)

// examineConfig checks the entries of --config, also after a bad one, and returns the highest exit code.
func examineConfig(cmd *cobra.Command, jobs []string, asJSON bool) (code int, _ error) {
	chosen, err := selectEntries(cmd, slices.DeleteFunc(slices.Clone(jobs), func(arg string) bool { return !isStoreURL(arg) })...)
	if err != nil {
		return 0, err
	}
	if len(jobs) > 0 && len(chosen.names) > 1 {
		return 0, errors.New("arguments are the jobs of one entry: choose it with --locker")
	}
	if err := checkNames(cmd, jobs); err != nil {
		return 0, err
	}
	out := cmd.OutOrStdout()
	defer cmd.SetOut(out)
	ctx, interrupted := interruptible()
	for _, name := range chosen.names {
		if ctx.Err() != nil {
			break
		}
		s, err := chosen.stores(name)
		if err != nil {
			code = max(code, reportMisuse(report.Text(), cmd, err))
			continue
		}
		if asJSON {
			cmd.SetOut(entryWriter{out, name})
		}
		code = max(code, examineEntry(ctx, cmd, s, jobs, asJSON))
	}
	if s := interrupted(); s != nil {
		code = exitcode.OfSignal(s)
	}
	return code, nil
}

func examineEntry(ctx context.Context, cmd *cobra.Command, s stores, jobs []string, asJSON bool) int {
	if err := s.checkSecondVariable(); err != nil {
		report.Text().Warn("second-url", "warning: "+err.Error())
	}
	switch {
	case s.second == "" && len(jobs) > 0:
		return reportMisuse(report.Text(), cmd, fmt.Errorf("%s has no second_url, which the name of a job needs", s.entry.label()))
	case s.second == "":
		return examine(ctx, cmd, &examined{url: s.url, position: s.entry.label(), entry: s.entry}, asJSON)
	case !asJSON:
		fmt.Fprintf(cmd.OutOrStdout(), "%s has two stores:\n", s.entry.label())
	}
	jobs = slices.Compact(slices.Sorted(slices.Values(slices.Concat(s.entry.jobs, jobs))))
	pair := stores{url: s.url, second: s.second}
	code := examineMove(ctx, cmd, pair, s, jobs, asJSON)
	if code > exitcode.Findings {
		report.Text().Warn("needs", "the needs of "+s.entry.label()+" were not checked")
		return code
	}
	l, err := pair.connect(contract.WithReadOnly(ctx), noWarnings)
	if private.IsMisuse(err) && code != 0 { // examineMove has reported it
		return code
	} else if err != nil {
		return notAcquired(report.Text(), cmd, ofStore(s.entry.label(), err))
	}
	defer l.Close()
	unmet := s.entry.unmetNeeds(l)
	if len(unmet) == 0 {
		return code
	}
	if err := printFindings(cmd.OutOrStdout(), &examined{scheme: "both"}, unmet, true, asJSON); err != nil {
		report.Text().Fail("output", err.Error())
		return exitcode.OS
	}
	return exitcode.Findings
}

func (e *entry) unmetNeeds(l lock.Locker) []checkup.Finding {
	err := e.checkNeeds(l)
	if err == nil {
		return nil
	}
	return []checkup.Finding{{
		Grave: true, What: format.OneLine(err.Error()),
		Why: "programs and jobs that use this entry do not start", Mend: "choose a suitable store, or remove a need that your code does not have",
	}}
}

// entryWriter adds the key "locker" to each object that a json.Encoder writes.
type entryWriter struct {
	out  io.Writer
	name string
}

func (w entryWriter) Write(object []byte) (int, error) {
	name, err := json.Marshal(w.name)
	if err == nil {
		_, err = fmt.Fprintf(w.out, `{"locker":%s,%s`, name, bytes.TrimPrefix(object, []byte("{")))
	}
	if err != nil {
		return 0, err
	}
	return len(object), nil
}
