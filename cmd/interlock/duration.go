package main

import (
	"errors"
	"math"
	"strconv"
	"strings"
	"time"
)

// durationFlag is the value of every flag that takes a duration. It is never negative.
type durationFlag time.Duration

func (f *durationFlag) Type() string { return "duration" }

func (f *durationFlag) String() string {
	if *f == 0 {
		return ""
	}
	return time.Duration(*f).String()
}

func (f *durationFlag) Set(s string) error {
	d, err := parseDays(s)
	if d < 0 {
		return errors.New("the duration must be positive")
	}
	*f = durationFlag(d)
	return err
}

// waitFlag is a duration or "forever".
type waitFlag struct {
	set, forever bool
	d            time.Duration
}

func (w *waitFlag) Set(s string) error {
	*w = waitFlag{set: true, forever: s == "forever"}
	if w.forever {
		return nil
	}
	d, err := parseDays(s)
	if err != nil || d < 0 {
		return errors.New(`expected a duration such as 30s, or "forever"`)
	}
	w.d = d
	return nil
}

func (w *waitFlag) String() string {
	switch {
	case w.forever:
		return "forever"
	case w.set:
		return w.d.String()
	}
	return ""
}

func (w *waitFlag) Type() string { return "duration" }

// parseDays is time.ParseDuration with leading whole days of 24 hours, as in 7d or 1d12h.
func parseDays(s string) (time.Duration, error) {
	count, rest, ok := strings.Cut(s, "d")
	if !ok {
		return time.ParseDuration(s)
	}
	days, err := strconv.ParseUint(count, 10, 16)
	whole := time.Duration(days) * 24 * time.Hour
	var part time.Duration
	if err == nil && rest != "" {
		part, err = time.ParseDuration(rest)
	}
	if err != nil || part < 0 || part > math.MaxInt64-whole {
		return 0, errors.New("expected a duration such as 90m or 1d12h")
	}
	return whole + part, nil
}
