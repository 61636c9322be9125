package config_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/config"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/test/internal/catalog"
)

func TestOpen_CorrectnessWithoutIncr_NamesTheRight(t *testing.T) {
	url := catalog.Named("redis").Deploy(t, catalog.Options{}).URL
	expect.OK(t, openAndClose(t, url, config.Entry{}))
	err := openAndClose(t, url, config.Entry{Purpose: config.Correctness, Fencing: lock.FencingVolatile})
	if !errors.Is(err, lock.ErrRefused) || !strings.Contains(err.Error(), "+incr") {
		t.Errorf("got %v, want ErrRefused that names +incr", err)
	}
}

func TestOpen_OneURLForBothPurposes_OnlyCorrectnessHasTokens(t *testing.T) {
	for _, store := range []string{"redis", "redlock"} {
		d := catalog.Named(store).Deploy(t, catalog.Options{Rights: []string{"+incr"}})
		url := config.Secret(d.URL)
		if store == "redlock" {
			url = config.Secret(catalog.WithQuery(d.URL, "quarantine=off"))
		}
		set, err := config.Config{Lockers: map[string]config.Entry{
			"reports": {URL: url, Purpose: config.Efficiency},
			"stock":   {URL: url, Purpose: config.Correctness, Fencing: lock.FencingVolatile},
		}}.Open(expect.Context(t))
		expect.OK(t, err)
		defer set.Close()
		reports, err := set.Locker("reports")
		expect.OK(t, err)
		stock, err := set.Fenced("stock")
		expect.OK(t, err)

		h, err := stock.Acquire(expect.Context(t), "n")
		expect.OK(t, err)
		if h.Token() == 0 || reports.Guarantees().Fencing != lock.FencingNone {
			t.Errorf("%s: the token is %d, and the level for efficiency %v", store, h.Token(), reports.Guarantees().Fencing)
		}
		if _, err := reports.TryAcquire(expect.Context(t), "n", lock.Shared()); !errors.Is(err, lock.ErrHeld) {
			t.Errorf("%s: a reader beside the fenced writer got %v, want ErrHeld", store, err)
		}
	}
}
