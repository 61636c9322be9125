package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/interlock-go/lock/cmd/interlock/internal/exitcode"
	"github.com/interlock-go/lock/cmd/interlock/internal/report"
	"github.com/interlock-go/lock/internal/feature/private"
	"github.com/interlock-go/lock/internal/harness/torture"
)

const tortureLong = `Torture injects client-side faults into a lock workload, and checks the history.

Fifteen callers in five processes use exclusive locks, read-write locks and semaphores
to increment counters. Meanwhile processes are paused and killed, and connections are
reset, delayed and blackholed. Servers are not touched: to test a failover, trigger one
during the run.

Network faults need a proxy, and are skipped with verified TLS, Unix sockets, Redis
Cluster and Sentinel. For them, Kubernetes needs a server on 127.0.0.1, S3 an http://
endpoint, and MongoDB a single host with directConnection=true.

Violations are conflicting holders, a fencing token that did not increase, a lost update
of a fenced counter, a call that outlived its context, a waiter stuck on a free lock, and
leaked entries. Each is printed with a minimal history.

Its locks are named torture/..., and are all released. It sends several hundred requests
a second, so take care in production.

Exit codes:

      0  no violation
      1  violations found
     64  invalid arguments, file or URL
     69  store unavailable, or access denied`

func newTorture(code *int) *cobra.Command {
	var o torture.Options
	var page string
	var asJSON bool
	cmd := &cobra.Command{
		Use:     "torture [flags] [URL]",
		Short:   "Test a store's locks under fault injection",
		Long:    tortureLong,
		Example: "  interlock torture --url redis://localhost:6379 --for 1m --html history.html",
		Args:    onlyURLs,
		RunE: func(cmd *cobra.Command, args []string) error {
			s, typed, err := tortureStore(cmd, o.URL, args)
			if err != nil {
				return err
			}
			if s.entry != nil {
				if err := s.checkEntry(cmd.Context()); err != nil {
					*code = notAcquired(report.Text(), cmd, err)
					return nil
				}
			}
			if o.URL, err = private.WithoutParams(s.url, private.HoldParams()...); err != nil {
				return err
			}
			stores{url: o.URL}.warnOfMemory(report.Text())
			o.Logger = report.Text().Logger()
			if !cmd.Flags().Changed("seed") {
				o.Seed = rand.Uint64()
			}
			// The first signal ends the run, which is then judged. The next one ends the
			// program.
			ctx, interrupted := interruptible()
			stop := sync.OnceFunc(func() { interrupted() })
			defer stop()
			context.AfterFunc(ctx, stop)
			draw, err := openPage(page) // before the work, so that no result is lost
			if err != nil {
				return misuse{cmd, err}
			}
			r, err := torture.Run(ctx, o)
			if private.IsMisuse(err) {
				return misuse{cmd, err}
			}
			if err != nil {
				*code = exitcode.Unavailable
				defer report.Text().Fail("unavailable", err.Error())
			}
			if r == nil {
				return nil
			}
			if len(r.Violations) > 0 {
				*code = 1
			}
			if asJSON {
				err = json.NewEncoder(cmd.OutOrStdout()).Encode(r)
			} else {
				err = r.Write(cmd.OutOrStdout())
				if err == nil {
					_, err = fmt.Fprintln(cmd.OutOrStdout(), "rerun:   "+again(o, typed))
				}
			}
			if err == nil && draw != nil {
				err = errors.Join(draw.Truncate(0), r.WritePage(draw), draw.Close())
			}
			if err != nil {
				*code = exitcode.OS
				report.Text().Fail("output", err.Error())
			}
			return nil
		},
	}
	f := cmd.Flags()
	f.SortFlags = false
	f.Var(&singleURL{url: &o.URL}, "url", "store URL, such as redis://host:6379 (default $LOCK_URL)")
	addConfigFlags(cmd, oneLocker)
	o.For = time.Minute
	f.Var((*durationFlag)(&o.For), "for", "how long to run")
	f.Uint64Var(&o.Seed, "seed", 0, "seed of the fault schedule (default random)")
	f.Var((*durationFlag)(&o.TTL), "ttl", "time to live (default 2s, or the store's minimum)")
	f.StringVar(&page, "html", "", "write an HTML timeline to this file")
	f.BoolVar(&asJSON, "json", false, "print JSON")
	return cmd
}

// tortureStore returns the store to test, and how a suggested command names it.
func tortureStore(cmd *cobra.Command, url string, args []string) (s, typed stores, err error) {
	switch {
	case usesConfig(cmd):
		s, err = configuredStores(cmd, args...)
		if s.second != "" {
			report.Text().Warn("second-url", "warning: torture tests one store, and leaves out second_url; to test that store, pass it in --url")
		}
		return s, s, err
	case len(args) > 1, len(args) == 1 && cmd.Flags().Changed("url"):
		return s, typed, misuse{cmd, errors.New("torture tests one store at a time")}
	case len(args) == 1:
		url = args[0]
	case url == "":
		warnOfUnusedSecond(cmd)
	}
	s.url, err = storeURL(cmd, url)
	return s, stores{url: url}, err
}

// again returns the command that repeats the run. It shows no password.
func again(o torture.Options, typed stores) string {
	flags := fmt.Sprintf("--for %v --seed %d", o.For, o.Seed)
	if o.TTL != 0 {
		flags += fmt.Sprintf(" --ttl %v", o.TTL)
	}
	return typed.suggest("torture", flags)
}
