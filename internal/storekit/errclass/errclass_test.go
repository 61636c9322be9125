package errclass

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"testing"

	"github.com/interlock-go/lock"
)

type pgError struct{ code, message string }

func (e pgError) Error() string    { return e.message }
func (e pgError) SQLState() string { return e.code }

func TestClassify_RefusesOnlyWhatIsKnown(t *testing.T) {
	for _, c := range []struct {
		permanent func(error) bool
		err, want error
	}{
		{PermanentInPostgres, pgError{"28P01", "password authentication failed"}, lock.ErrRefused},
		{PermanentInPostgres, pgError{"42501", "permission denied"}, lock.ErrRefused},
		{PermanentInPostgres, pgError{"08P01", "SASL authentication failed"}, lock.ErrRefused},
		{PermanentInPostgres, pgError{"08P01", "no more connections allowed"}, lock.ErrUnavailable},
		{PermanentInPostgres, pgError{"ZZ999", "of a later version"}, lock.ErrUnavailable},
		{PermanentInPostgres, tls.RecordHeaderError{Msg: "no TLS"}, lock.ErrRefused},
		{PermanentInMySQL, errors.New("Error 1045 (28000): Access denied"), lock.ErrRefused},
		{PermanentInMySQL, errors.New("Error 3100 (HY000): Error on observer"), lock.ErrUnavailable},
		{PermanentInMySQL, io.EOF, lock.ErrUnavailable},
		{PermanentInMySQL, fmt.Errorf("%w: Error 1045", lock.ErrUnavailable), lock.ErrUnavailable},
	} {
		got := Classify(fmt.Errorf("query: %w", c.err), c.permanent)
		if !errors.Is(got, c.want) || !errors.Is(got, c.err) || errors.Is(got, lock.ErrRefused) == errors.Is(got, lock.ErrUnavailable) {
			t.Errorf("%v became %q, want only %v", c.err, got, c.want)
		}
	}
	if err := Classify(nil, PermanentInMySQL); err != nil {
		t.Errorf("nil became %v", err)
	}
}
