package hangup_test

import (
	"fmt"
	"io"
	"net"
	"os"
	"syscall"
	"testing"

	"github.com/interlock-go/lock/internal/base/hangup"
)

func TestIs(t *testing.T) {
	reset := os.NewSyscallError("read", syscall.ECONNRESET)
	for err, want := range map[error]bool{
		nil:                                  false,
		fmt.Errorf("login: %w", io.EOF):      true,
		io.ErrUnexpectedEOF:                  true,
		reset:                                true,
		&net.OpError{Op: "read", Err: reset}: true,
		&net.OpError{Op: "write", Err: syscall.EPIPE}:         true,
		&net.OpError{Op: "read", Err: os.ErrDeadlineExceeded}: false,
		&net.OpError{Op: "read", Err: net.ErrClosed}:          false,
		&net.OpError{Op: "dial", Err: syscall.ECONNRESET}:     false,
		os.NewSyscallError("connect", syscall.ECONNREFUSED):   false,
		os.NewSyscallError("socket", syscall.EMFILE):          false,
	} {
		if got := hangup.Is(err); got != want {
			t.Errorf("Is(%v) = %v, want %v", err, got, want)
		}
	}
}
