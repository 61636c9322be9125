// Package detail keeps an error's class apart from the rest of its text, so that another error of
// that class can quote it without naming the class twice.
package detail

import "fmt"

type classError struct {
	class  error
	detail string
}

func (e *classError) Error() string { return e.class.Error() + ": " + e.detail }
func (e *classError) Unwrap() error { return e.class }

// Errorf returns an error that wraps class, and reads "class: detail".
func Errorf(class error, format string, args ...any) error {
	return &classError{class, fmt.Sprintf(format, args...)}
}

// Of returns the detail of an error of Errorf, and the whole text of any other.
func Of(err error) string {
	if e, ok := err.(*classError); ok { //nolint:errorlint // a wrapper's text must not be lost
		return e.detail
	}
	return err.Error()
}
