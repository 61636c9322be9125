package pgsession

import (
	"slices"
	"testing"

	"github.com/interlock-go/lock/postgres/internal/pgerr"
)

func TestExec_RowsBelongToTheirStatements(t *testing.T) {
	t.Parallel()
	s := sessionOn(t, sharedURL(t))
	must(t, s.Enter(t.Context()))
	defer s.Leave()
	failing := &Statement{"test_failing", "SELECT 1 / n FROM generate_series(1, 0, -1) n"}
	cases := []struct {
		st   *Statement
		want []string
	}{
		{&Statement{"test_two", "VALUES ('f'), ('a|b')"}, []string{"f", "a|b"}},
		{&Statement{"test_none", "DO $$ BEGIN END $$"}, nil},
		{&Statement{"test_null", "SELECT NULL"}, []string{""}},
		{failing, []string{"1"}},
		{&Statement{"test_skipped", "SELECT 2"}, nil},
	}
	for ; len(cases) > 1; cases = cases[1:] { // the exchange's memory is used again
		for _, c := range cases {
			s.Write(c.st)
		}
		r, err := s.Exec(0)
		if !pgerr.HasCode(err, "22012") {
			t.Fatalf("got %v, want a division by zero", err)
		}
		for _, c := range cases {
			if got := r.RowsOf(c.st); !slices.Equal(got, c.want) || r.FailedAt(c.st) != (c.st == failing) {
				t.Errorf("%s: rows %q, want %q; failed: %v", c.st.name, got, c.want, r.FailedAt(c.st))
			}
		}
		if r.ValueOf(SetTimeout) != "" || r.FailedAt(SetTimeout) {
			t.Error("a statement that was not asked has a result")
		}
	}
}
