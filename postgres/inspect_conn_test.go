package postgres

import (
	"context"
	"testing"
	"time"
)

func TestRead_PollsShareAConnection(t *testing.T) {
	t.Parallel()
	db := databaseFor(t)
	st := storeOn(t, db.URL(), Options{})
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	read := func() string {
		rows, err := st.read(ctx, "SELECT pg_backend_pid()")
		must(t, err)
		return rows[0][0]
	}
	last := read()
	if c, _ := st.reader.take(); c != nil {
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
