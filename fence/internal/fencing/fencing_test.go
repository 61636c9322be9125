package fencing

import (
	"errors"
	"fmt"
	"testing"
)

// safeToRetryError is an error with which pgx says that it has sent nothing.
type safeToRetryError string

func (e safeToRetryError) Error() string   { return string(e) }
func (safeToRetryError) SafeToRetry() bool { return true }

func TestCommitted_SafeToRetry(t *testing.T) {
	for text, unconfirmed := range map[safeToRetryError]bool{"conn busy": false, "conn closed": true} {
		if err := Committed("r", fmt.Errorf("commit: %w", text)); !errors.Is(err, text) || errors.Is(err, ErrUnconfirmed) != unconfirmed {
			t.Errorf("got %v, want ErrUnconfirmed: %v", err, unconfirmed)
		}
	}
}
