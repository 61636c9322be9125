package postgres

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func TestRead_PollsShareAConnection(t *testing.T) {
	t.Parallel()
	db := databaseFor(t)
	st := storeOn(t, db.URL(), Options{})
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	read := func() string {
		rows, err := st.Read(ctx, "SELECT pg_backend_pid()")
		must(t, err)
		return rows[0][0]
	}
	single := read()
	last := read()
	if last == single {
		t.Error("a single read kept its connection")
	}
	logins := 0
	for range 20 {
		if pid := read(); pid != last {
			logins, last = logins+1, pid
		}
	}
	if logins > 5 {
		t.Errorf("20 reads needed %d logins", logins)
	}
	_, err := poolOf(t, db.URL()).Exec(ctx, "SELECT pg_terminate_backend($1::text::int, 10000)", last)
	must(t, err)
	if read() == last {
		t.Error("a read was answered by a process that had ended")
	}
}

func TestInspect_HolderWithoutLabel_ShowsOnlyItsApplication(t *testing.T) {
	t.Parallel()
	url := databaseFor(t).URL()
	for query, want := range map[string]string{"": ", interlock", "&application_name=shop": ", shop"} {
		l := lockerOn(t, url+query, Options{})
		_, err := l.Acquire(expect.Context(t), want)
		must(t, err)
		if all, err := lock.Inspect(expect.Context(t), l, want); len(all) != 1 || !strings.HasSuffix(all[0].Client, want) {
			t.Errorf("got %+v, %v; want a client that ends in %q", all, err, want)
		}
	}
}
