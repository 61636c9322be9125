package report

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/cmd/interlock/internal/redact"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
)

func TestAwait_Reminds(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		var out strings.Builder
		r, looks := Text(), 0
		r.Warnings, r.terminal = &out, false
		held := func(context.Context, time.Duration) Reason { looks++; return Reason{Text: "held"} }
		r.Await("nothing", held)()
		end := r.Await("n", held)
		time.Sleep(time.Minute)
		end()
		want := "interlock: waiting for n: held\n" +
			"interlock: still waiting for n after 16s: held\n" +
			"interlock: still waiting for n after 46s: held\n" +
			"interlock: waited 1m00s for n\n"
		if out.String() != want || looks != 3 {
			t.Errorf("after %d looks:\n%swant 3 and:\n%s", looks, &out, want)
		}
	})
}

func TestLastError_EndsWithRecovery(t *testing.T) {
	var out strings.Builder
	r := Text()
	r.Warnings = &out
	r.Logger().Warn("renewal failed", "name", "n", "err", fmt.Errorf("%w: refused", lock.ErrUnavailable))
	if got := r.WithLastError("lost"); !strings.HasSuffix(got, ": refused") {
		t.Errorf("after a failure: %q", got)
	}
	r.Logger().Info("renewal recovered", "name", "n")
	r.Logger().Info("no warning")
	if got := r.WithLastError("lost"); got != "lost" || out.Len() > 0 {
		t.Errorf("after the recovery: %q, and it printed %q", got, &out)
	}
}

func TestNotice_TextAndJSON_HidesPassword(t *testing.T) {
	const url = "redis://app:XZQ@h"
	var out strings.Builder
	r := New(Options{Quiet: true})
	r.Secrets, r.Warnings = redact.PasswordsIn(url), &out
	r.Notice(slog.LevelWarn, "left", url, "kill", []int{-7})
	r.log = jsonLogger(&out)
	r.Notice(slog.LevelWarn, "left", url, "kill", []int{-7})
	for _, want := range []string{"interlock: redis://app:xxxxx@h\n", `"level":"WARN","msg":"left","message":"redis://app:xxxxx@h","kill":[-7]}`} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("%q lacks %q", &out, want)
		}
	}
}

func TestLastError_InTheTextAlready_IsNotRepeated(t *testing.T) {
	r := Text()
	r.Logger().Warn("renewal failed", "name", "n", "err", fmt.Errorf("%w: connection reset", lock.ErrUnavailable))
	for _, text := range []string{"lost: store unavailable: connection reset", "lost: its session ended: connection reset"} {
		if got := r.WithLastError(text); got != text {
			t.Errorf("got %q, want %q", got, text)
		}
	}
	r.Logger().Warn("lock lost", "name", "n", "err", fmt.Errorf("%w: %w", driver.ErrSessionEnded, lock.ErrUnavailable))
	if got := r.WithLastError("lost"); got != "lost" {
		t.Errorf("the cause of a loss is added again: %q", got)
	}
}
