package main

import (
	"context"
	"crypto/rand"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func runDemo(t *testing.T, url string, minHold time.Duration) error {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	return demo(ctx, t.Output(), url, schedule{period: 10 * time.Second, periods: 2, skew: 300 * time.Millisecond, hosts: 4, minHold: minHold})
}

func TestDemo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		if err := runDemo(t, "memory://"+rand.Text(), 5*time.Second); err != nil {
			t.Error(err)
		}
	})
}

func TestDemoOnFiles_Long(t *testing.T) {
	if err := runDemo(t, "file://"+t.TempDir(), 5*time.Second); err != nil {
		t.Error(err)
	}
}

// TestWithoutMinHold shows why MinHold is needed: without it the job runs on each host.
func TestWithoutMinHold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		if err := runDemo(t, "memory://"+rand.Text(), time.Millisecond); err == nil || !strings.Contains(err.Error(), "ran 4 times") {
			t.Errorf("got %v, want a run on each host", err)
		}
	})
}
