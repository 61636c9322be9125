package detail

import (
	"errors"
	"fmt"
	"io"
	"testing"
)

func TestOf_LeavesOutOnlyTheClass(t *testing.T) {
	err := Errorf(io.EOF, "after %d bytes", 3)
	if !errors.Is(err, io.EOF) || Of(err) != "after 3 bytes" {
		t.Errorf("%v has the detail %q", err, Of(err))
	}
	if got := Of(fmt.Errorf("read: %w", err)); got != "read: EOF: after 3 bytes" {
		t.Errorf("a wrapped error has the detail %q", got)
	}
}
