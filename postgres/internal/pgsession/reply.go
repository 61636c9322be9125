package pgsession

import (
	"bytes"
	"slices"
)

// Reply is the server's answer to the statements of one round trip. It knows which statement each row belongs to.
type Reply struct {
	asked []*Statement // in order, each at most once
	Rows  []string     // the first column of each row; "" for NULL
	ends  []int        // len(Rows) after each statement that has completed
	Err   error        // from the server, which then skips the remaining statements
}

// columnSeparator joins the columns of a simple statement's row. Postgres text cannot contain it.
const columnSeparator = "\x00"

// reset empties the reply for new statements, and keeps its memory.
func (r *Reply) reset(asked []*Statement) {
	*r = Reply{asked: append(r.asked[:0], asked...), Rows: r.Rows[:0], ends: r.ends[:0]}
}

func (r *Reply) isSimple() bool { return len(r.asked) == 1 && r.asked[0].isSimple() }

func (r *Reply) addRow(values [][]byte) {
	value := ""
	if r.isSimple() {
		value = string(bytes.Join(values, []byte(columnSeparator)))
	} else if len(values) > 0 {
		value = internValue(values[0])
	}
	r.Rows = append(r.Rows, value)
}

func (r *Reply) completeStatement() { r.ends = append(r.ends, len(r.Rows)) }

// RowsOf returns the rows of a statement, even if it failed after them. It returns nil if the
// statement was not sent, or if the server skipped it.
func (r *Reply) RowsOf(st *Statement) []string {
	i := slices.Index(r.asked, st)
	if i < 0 || i > len(r.ends) {
		return nil
	}
	rows := r.Rows
	if i < len(r.ends) {
		rows = rows[:r.ends[i]]
	}
	if i > 0 {
		rows = rows[r.ends[i-1]:]
	}
	return rows
}

// ValueOf returns the first row of a statement, or "" if there is none.
func (r *Reply) ValueOf(st *Statement) string {
	if rows := r.RowsOf(st); len(rows) > 0 {
		return rows[0]
	}
	return ""
}

// FailedAt reports whether st is the statement that caused r.Err.
func (r *Reply) FailedAt(st *Statement) bool {
	return r.Err != nil && slices.Index(r.asked, st) == len(r.ends)
}

// internValue returns a value as a string. It does not allocate for "t" and "f", the usual answers.
func internValue(value []byte) string {
	switch string(value) {
	case "t":
		return "t"
	case "f":
		return "f"
	}
	return string(value)
}
