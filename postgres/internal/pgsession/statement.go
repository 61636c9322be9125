package pgsession

import (
	"strconv"
	"strings"
	"time"

	"github.com/interlock-go/lock/postgres/internal/pgconnect"
)

// Statement is an SQL statement that a session prepares under its name when it first needs it.
type Statement struct {
	name, sql string
}

// Guarded returns a statement that runs only on the session's own backend, and confirms the session.
// sql is a SELECT without WHERE, which returns at least one row. Its parameters begin with $2.
func Guarded(name, sql string) *Statement { return &Statement{name, sql + guard} }

// Unguarded returns a statement that would be harmless on another backend.
func Unguarded(name, sql string) *Statement { return &Statement{name, sql} }

func (st *Statement) isGuarded() bool { return strings.HasSuffix(st.sql, guard) }

// isSimple reports whether st comes from [Session.Query]. Such a statement is alone in its exchange, and
// its rows contain all columns.
func (st *Statement) isSimple() bool { return st.name == "" }

// markSetting is the setting in which the server's session stores Session.mark.
const markSetting = "interlock.session"

// guard is the end of a guarded statement, whose first parameter is the mark. On another
// client's session the statement returns no rows.
//
// The first condition is always true, and the planner removes it. Pgpool-II chooses a server by a
// statement's functions, and so sends a guarded statement where it has sent configure's lock.
const guard = " WHERE pg_advisory_lock(NULL) IS NULL AND current_setting('" + markSetting + "', true) = $1"

// appendParam appends a parameter of [Session.Write] as text.
func appendParam(text []byte, param any) []byte {
	switch p := param.(type) {
	case string:
		return append(text, p...)
	case bool:
		return strconv.AppendBool(text, p)
	case int64:
		return strconv.AppendInt(text, p, 10)
	case time.Duration:
		return strconv.AppendInt(text, p.Milliseconds(), 10)
	case []int64:
		return pgconnect.AppendArray(text, p)
	}
	panic("pgsession: unsupported type of parameter")
}
