package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/engine/optional"
)

const secondURLEnv = "LOCK_SECOND_URL"

// stores are where a command's locks are: on one store, or on two during a move.
type stores struct {
	url    string // tokens come from it
	second string // "" unless locks are moving
}

func (s *stores) secondFlag(cmd *cobra.Command) {
	cmd.Flags().StringVar(&s.second, "second-url", "", "the other store during a move (default $LOCK_SECOND_URL)")
}

// resolve completes the flags from the environment.
func (s *stores) resolve(cmd *cobra.Command) (err error) {
	s.url, err = storeURL(cmd, s.url)
	if errors.Is(err, errNoStore) && givenSecond(s.second) != "" { // run must not fall back to a file lock
		return misuse{cmd, errors.New("there is a second store URL, but no first: set LOCK_URL, or pass --url; put a URL in quotes if it has an '&'")}
	}
	if err != nil {
		return err
	}
	if s.second, err = revealSecond(givenSecond(s.second)); err != nil {
		return err
	}
	if s.second == driver.TrimURL(s.url) {
		return misuse{cmd, errors.New("both URLs name the same store: a move needs the old one and the new one; to use one store, leave LOCK_SECOND_URL and --second-url empty")}
	}
	// A script may have such a variable for its own use, so this is no error.
	if s.second == "" && os.Getenv("token_base") != "" && !strings.Contains(s.url, "token_base=") {
		newReporter(cmd.Flag("json").Value.String() == "true", false).warn("split-url",
			`warning: the variable "token_base" is set, as if the shell had split a URL at '&': put LOCK_URL and LOCK_SECOND_URL in quotes`)
	}
	return nil
}

// givenSecond returns flag, or else LOCK_SECOND_URL. One store too few admits a second holder,
// so neither --url nor an empty flag turns the variable off.
func givenSecond(flag string) string {
	if url := driver.TrimURL(flag); url != "" {
		return url
	}
	return driver.TrimURL(os.Getenv(secondURLEnv))
}

// connect is dial for a command that makes one attempt, and has no reporter.
func (s stores) connect(ctx context.Context, opts ...lock.SetupOption) (lock.Locker, error) {
	defer newReporter(false, false).await("the store", slowStore)()
	return s.dial(ctx, opts...)
}

// dial is lock.Open with a timeout. It prints the stores' warnings, unless opts have another
// Logger.
func (s stores) dial(ctx context.Context, opts ...lock.SetupOption) (lock.Locker, error) {
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	opts = append([]lock.SetupOption{lock.Logger(newReporter(false, false).logger())}, opts...)
	if s.second == "" {
		return lock.Open(ctx, s.url, opts...)
	}
	return optional.OpenBoth(ctx, s.url, s.second, opts...)
}

// without is withoutParams for both URLs.
func (s stores) without(names ...string) (_ stores, err error) {
	if s.url, err = withoutParams(s.url, names...); err != nil || s.second == "" {
		return s, err
	}
	if s.second, err = withoutParams(s.second, names...); err != nil {
		err = fmt.Errorf("second URL: %w", err)
	}
	return s, err
}

// duration returns a lock setting of either URL. dial reports a mistake in it.
func (s stores) duration(name string, def time.Duration) time.Duration {
	for _, url := range []string{s.url, s.second} {
		if u, err := driver.ParseURL(url); err == nil && u.Has(name) {
			return u.Duration(name, def)
		}
	}
	return def
}
