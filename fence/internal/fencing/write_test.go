package fencing

import (
	"errors"
	"testing"
)

type stateError string

func (e stateError) Error() string    { return "SQLSTATE " + string(e) }
func (e stateError) SQLState() string { return string(e) }

func TestRun_CheckAndThenCommitFail_RetriesOnlyTheCheck(t *testing.T) {
	for _, failure := range []stateError{serializationFailure, adminShutdown} {
		var transactions, writes int
		call := Call[struct{}]{Transact: func(_ Mode, write func(struct{}) error) error {
			if transactions++; transactions == 1 {
				return failure
			}
			return errors.Join(write(struct{}{}), failure)
		}}
		err := call.Run(t.Context(), Exclusive, func(struct{}) error { writes++; return nil })
		if !errors.Is(err, failure) || transactions != 2 || writes != 1 {
			t.Errorf("got %v after %d transactions and %d writes, want %v after 2 and 1", err, transactions, writes, failure)
		}
	}
}
