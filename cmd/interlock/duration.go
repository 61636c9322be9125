package main

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"

	"github.com/interlock-go/lock/internal/base/duration"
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
	d, err := parseDuration(s)
	*f = durationFlag(d)
	return err
}

// waitFlag is a duration or "forever".
type waitFlag struct {
	set, forever bool
	d            time.Duration
}

func (w *waitFlag) Set(s string) error {
	*w = waitFlag{set: true, forever: strings.EqualFold(strings.TrimSpace(s), "forever")}
	if w.forever {
		return nil
	}
	d, err := parseDuration(s)
	if err != nil {
		return fmt.Errorf(`%w, or "forever"`, err)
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

var bareNumber = regexp.MustCompile(`^\d*\.?\d+$`)

// parseDuration reads the duration of any flag. It refuses a number alone, which means seconds
// to flock, minutes to CI systems and milliseconds to other lock libraries.
func parseDuration(s string) (time.Duration, error) {
	s = strings.TrimSpace(s)
	switch d, ok := duration.Parse(s); {
	case ok && d >= 0:
		return d, nil
	case strings.HasPrefix(s, "-"):
		return 0, errors.New("expected a duration that is not negative, such as 30s")
	case bareNumber.MatchString(s):
		return 0, fmt.Errorf("expected a duration with a unit, such as %[1]ss for seconds or %[1]sm for minutes", s)
	}
	return 0, errors.New("expected a duration in ms, s, m, h, d or w, such as 30s or 1d12h")
}
