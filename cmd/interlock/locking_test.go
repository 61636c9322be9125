package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/cmd/interlock/internal/report"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/stores/memstore"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
)

// openError returns the error of the scheme "refusing" in the test that is running.
var openError func() error

func init() {
	driver.Register(func(context.Context, *driver.URL) (driver.Store, error) {
		if err := openError(); err != nil {
			return nil, err
		}
		return memstore.New(), nil
	}, "refusing")
}

func TestWait_RefusedForAMinute_OutlastsOnlyWhatMayPass(t *testing.T) {
	certificate := fmt.Errorf("%w: tls: failed to verify certificate: x509: certificate signed by unknown authority", lock.ErrRefused)
	password := fmt.Errorf("%w: wrong password", lock.ErrRefused)
	for name, c := range map[string]struct {
		refusal, want error
		wait, took    time.Duration
	}{
		"long wait":  {refusal: certificate, wait: time.Hour, took: time.Minute},
		"short wait": {refusal: certificate, wait: 20 * time.Second, took: 20 * time.Second, want: lock.ErrRefused},
		"no wait":    {refusal: certificate, want: lock.ErrRefused},
		"password":   {refusal: password, wait: time.Hour, want: lock.ErrRefused},
	} {
		for _, when := range []string{"at Open", "after Open"} {
			t.Run(name+" "+when, func(t *testing.T) {
				virtualtime.Test(t, func(t *testing.T) {
					began := time.Now()
					refuse := func(now string) error {
						if now == when && time.Since(began) < time.Minute {
							return c.refusal
						}
						return nil
					}
					openError = func() error { return refuse("at Open") }
					r := report.New(report.Options{Quiet: true})
					r.Warnings = io.Discard
					o := lockOptions{stores: stores{url: "refusing://"}, deadline: began.Add(c.wait)}
					l, err := o.openAndUse(t.Context(), r, func(lock.Locker) error { return refuse("after Open") })
					if l != nil {
						defer l.Close()
					}
					const longestPause = 5 * time.Second
					if took := time.Since(began); !errors.Is(err, c.want) || took < c.took || took > min(2*c.took, c.took+longestPause) {
						t.Errorf("got %v after %v, want %v after %v", err, took, c.want, c.took)
					}
				})
			})
		}
	}
}
