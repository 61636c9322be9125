package postgres

import "slices"

// reply is the server's answer to an exchange. It knows which statement each row belongs to.
type reply struct {
	asked []*statement // in order, each at most once
	rows  []string     // the first column of each row; "" for NULL
	ends  []int        // len(rows) after each statement that has completed
	err   error        // from the server, which then skips the remaining statements
}

// reset empties the reply for new statements, and keeps its memory.
func (r *reply) reset(asked []*statement) {
	*r = reply{asked: append(r.asked[:0], asked...), rows: r.rows[:0], ends: r.ends[:0]}
}

func (r *reply) isSimple() bool { return len(r.asked) == 1 && r.asked[0].isSimple() }

func (r *reply) addRow(values [][]byte) {
	value := ""
	if r.isSimple() {
		value = joinColumns(values)
	} else if len(values) > 0 {
		value = internValue(values[0])
	}
	r.rows = append(r.rows, value)
}

func (r *reply) completeStatement() { r.ends = append(r.ends, len(r.rows)) }

// rowsOf returns the rows of a statement, even if it failed after them. It returns nil if the
// statement was not sent, or if the server skipped it.
func (r *reply) rowsOf(st *statement) []string {
	i := slices.Index(r.asked, st)
	if i < 0 || i > len(r.ends) {
		return nil
	}
	rows := r.rows
	if i < len(r.ends) {
		rows = rows[:r.ends[i]]
	}
	if i > 0 {
		rows = rows[r.ends[i-1]:]
	}
	return rows
}

// valueOf returns the first row of a statement, or "" if there is none.
func (r *reply) valueOf(st *statement) string {
	if rows := r.rowsOf(st); len(rows) > 0 {
		return rows[0]
	}
	return ""
}

// failedAt reports whether st is the statement that caused r.err.
func (r *reply) failedAt(st *statement) bool {
	return r.err != nil && slices.Index(r.asked, st) == len(r.ends)
}

// internValue returns a value as a string. It does not allocate for "t" and "f", the usual answers
// for locks.
func internValue(value []byte) string {
	switch string(value) {
	case "t":
		return "t"
	case "f":
		return "f"
	}
	return string(value)
}
