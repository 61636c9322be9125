package sqltx

import (
	"context"
	"database/sql"
	"errors"
	"os"
	"testing"
	"time"
)

func TestUnwrap_KeepsWrappersAndFindsNil(t *testing.T) {
	type wrapper struct{ *sql.Tx }
	for _, tx := range []Tx{new(sql.Tx), wrapper{new(sql.Tx)}, &wrapper{}} {
		if got := Unwrap(tx); got != tx {
			t.Errorf("%T became %T", tx, got)
		}
	}
	for _, tx := range []Tx{nil, (*sql.Tx)(nil), (*wrapper)(nil)} {
		if got := Unwrap(tx); got != nil {
			t.Errorf("a nil %T became %T, want nil", tx, got)
		}
	}
}

// lateContext has a deadline whose timer has not fired.
type lateContext struct {
	context.Context
	deadline time.Time
}

func (c lateContext) Deadline() (time.Time, bool) { return c.deadline, true }

func TestExplain_SocketTimesOutBeforeTheContext(t *testing.T) {
	for left, want := range map[time.Duration]bool{0: true, time.Hour: false} {
		err := Explain(lateContext{t.Context(), time.Now().Add(left)}, os.ErrDeadlineExceeded)
		if errors.Is(err, context.DeadlineExceeded) != want || !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("%v before the deadline: %v", left, err)
		}
	}
}
