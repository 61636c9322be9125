package rtt

import (
	"testing"
	"time"
)

func TestSmoothed(t *testing.T) {
	var e Estimator
	for _, step := range []struct{ sample, mean, deviation time.Duration }{
		{800, 800, 400}, {1600, 900, 500}, {100, 800, 575},
	} {
		e.Observe(step.sample)
		if mean, deviation := e.Smoothed(); mean != step.mean || deviation != step.deviation {
			t.Errorf("got %v and %v, want %+v", mean, deviation, step)
		}
	}
}

func TestPeakRisesAtOnceAndDecays(t *testing.T) {
	for decay, want := range map[int]time.Duration{0: 1500, 2: 800} {
		e := Estimator{PeakDecay: decay}
		for _, sample := range []time.Duration{1, 1600, 1} {
			e.Observe(sample)
		}
		if got := e.Peak(); got != want {
			t.Errorf("PeakDecay %d: got %v, want %v", decay, got, want)
		}
	}
}

func TestMin_ForgetsOldSamples(t *testing.T) {
	var e Estimator
	e.Observe(1)
	for range minWindow {
		e.Observe(9)
	}
	if got := e.Min(); got != 1 {
		t.Errorf("after one window: got %v, want 1ns", got)
	}
	for range minWindow {
		e.Observe(9)
	}
	if got := e.Min(); got != 9 {
		t.Errorf("after two windows: got %v, want 9ns", got)
	}
}
