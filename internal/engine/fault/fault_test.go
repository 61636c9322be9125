package fault

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"syscall"
	"testing"

	"github.com/interlock-go/lock/driver"
)

func TestClassify_AddsOneClassAndKeepsTheCause(t *testing.T) {
	for cause, want := range map[error]error{
		io.ErrUnexpectedEOF:                   driver.ErrUnavailable,
		context.Canceled:                      driver.ErrUnavailable,
		syscall.ECONNRESET:                    driver.ErrUnavailable,
		io.ErrClosedPipe:                      driver.ErrUnavailable,
		net.ErrClosed:                         driver.ErrUnavailable,
		fmt.Errorf("send: %w", syscall.EPIPE): driver.ErrUnavailable,
		os.NewSyscallError("connect", syscall.EHOSTUNREACH): driver.ErrUnavailable,
		&net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}: driver.ErrUnavailable,
		&fs.PathError{Op: "open", Err: syscall.EMFILE}:      driver.ErrUnavailable,
		&fs.PathError{Op: "open", Err: syscall.EACCES}:      ErrRefused,
		errors.New("unknown"):                               ErrRefused,
		fmt.Errorf("%w: %w", driver.ErrUnsupported, io.EOF): driver.ErrUnsupported,
	} {
		err := Classify(cause)
		if !errors.Is(ClassOf(err), want) || !errors.Is(err, cause) || errors.Is(err, driver.ErrUnavailable) != IsOutage(want) {
			t.Errorf("%v became %v, want %v", cause, err, want)
		}
	}
}

func TestPermanentFirst_OutageBesideARefusal_IsLeftOut(t *testing.T) {
	for _, errs := range [][2]error{{ErrRefused, ErrNoAnswer}, {ErrNoAnswer, ErrRefused}} {
		if err := PermanentFirst(errs); !errors.Is(err, ErrRefused) || errors.Is(err, driver.ErrUnavailable) {
			t.Errorf("%v became %v", errs, err)
		}
	}
	if err := PermanentFirst([2]error{nil, ErrNoAnswer}); !IsOutage(err) {
		t.Errorf("an outage alone became %v", err)
	}
}

func TestPrintable_QuotesOnlyWhatWouldGarble(t *testing.T) {
	for label, want := range map[string]string{"Größe 1:2": "Größe 1:2", "a\x1b[2J\n": `"a\x1b[2J\n"`} {
		if got := Printable(label); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
