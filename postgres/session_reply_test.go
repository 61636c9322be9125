package postgres

import (
	"slices"
	"testing"
	"time"
)

func TestExec_RowsBelongToTheirStatements(t *testing.T) {
	t.Parallel()
	s, err := storeOn(t, databaseFor(t).URL(), Options{}).pool.enter(t.Context(), time.Minute)
	must(t, err)
	must(t, s.enter(t.Context()))
	defer s.leave()
	failing := &statement{"test_failing", "SELECT 1 / n FROM generate_series(1, 0, -1) n"}
	cases := []struct {
		st   *statement
		want []string
	}{
		{&statement{"test_two", "VALUES ('f'), ('a|b')"}, []string{"f", "a|b"}},
		{&statement{"test_none", "DO $$ BEGIN END $$"}, nil},
		{&statement{"test_null", "SELECT NULL"}, []string{""}},
		{failing, []string{"1"}},
		{&statement{"test_skipped", "SELECT 2"}, nil},
	}
	for ; len(cases) > 1; cases = cases[1:] { // the exchange's memory is used again
		for _, c := range cases {
			s.write(c.st)
		}
		r, err := s.exec(0)
		if !isCode(err, "22012") {
			t.Fatalf("got %v, want a division by zero", err)
		}
		for _, c := range cases {
			if got := r.rowsOf(c.st); !slices.Equal(got, c.want) || r.failedAt(c.st) != (c.st == failing) {
				t.Errorf("%s: rows %q, want %q; failed: %v", c.st.name, got, c.want, r.failedAt(c.st))
			}
		}
		if r.valueOf(ping) != "" || r.failedAt(ping) {
			t.Error("a statement that was not asked has a result")
		}
	}
}
