package needs

import (
	"errors"
	"strconv"
	"strings"
)

// Errors names the entries before each error that is not nil, and joins the errors.
func Errors(errs []error, names ...string) error {
	var named []error
	for _, err := range errs {
		if err != nil {
			named = append(named, Error(err, names...))
		}
	}
	return errors.Join(named...)
}

// Error names the entries that an error is about.
func Error(err error, names ...string) error {
	return &EntryError{names, err}
}

// NameOnce is Error, but returns err as it is if that is nil, or names its entries already.
func NameOnce(err error, names ...string) error {
	if err == nil || errors.As(err, new(*EntryError)) {
		return err
	}
	return Error(err, names...)
}

// EntryError is an error about some entries.
type EntryError struct {
	names []string
	err   error
}

func (e *EntryError) Error() string { return "locker " + Quoted(e.names) + ": " + e.err.Error() }

func (e *EntryError) Unwrap() error { return e.err }

// Quoted lists names for an error.
func Quoted(names []string) string {
	q := make([]string, len(names))
	for i, name := range names {
		q[i] = strconv.Quote(name)
	}
	return strings.Join(q, ", ")
}
