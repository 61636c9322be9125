package leasetable

import (
	"slices"
	"strings"

	"github.com/interlock-go/lock/internal/stores/lease"
)

// patchStep is the step in which a patch's statement grows. Most patches then share one
// statement, which a connection prepares once.
const patchStep = 8

// clauses returns the SET and WHERE clauses of the update, and their arguments.
func (u rowUpdate) clauses() (string, []any) {
	if u.Patch == nil {
		return "SET version = ?, keep_until = ?, record = ? WHERE name = ? AND version = ?", u.args()
	}
	const absent = "!" // from every record
	replacements := padded(u.Patch.Replacements, lease.Replacement{Old: absent})
	conditions := padded(u.Patch.Conditions, lease.Condition{Text: absent})
	args := []any{u.next, u.KeepUntil.Unix()}
	for _, r := range replacements {
		args = append(args, r.Old, r.New)
	}
	args = append(args, u.Key)
	for _, c := range conditions {
		args = append(args, c.Text, int64(c.Min*len(c.Text)), int64(c.Max*len(c.Text)))
	}
	return "SET version = ?, keep_until = GREATEST(keep_until, ?), record = " +
		strings.Repeat("REPLACE(", len(replacements)) + "record" + strings.Repeat(", ?, ?)", len(replacements)) + " WHERE name = ?" +
		strings.Repeat(" AND OCTET_LENGTH(record) - OCTET_LENGTH(REPLACE(record, ?, '')) BETWEEN ? AND ?", len(conditions)), args
}

func padded[T any](items []T, filler T) []T {
	return slices.Concat(items, slices.Repeat([]T{filler}, (patchStep-len(items)%patchStep)%patchStep))
}
