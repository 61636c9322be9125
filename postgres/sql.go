package postgres

import (
	"strconv"
	"time"

	"github.com/interlock-go/lock/postgres/internal/pgconnect"
)

// millis returns a duration for the text of a statement.
func millis(d time.Duration) string { return strconv.FormatInt(d.Milliseconds(), 10) }

// array returns an SQL array literal.
func array(numbers ...int64) string { return string(pgconnect.AppendArray(nil, numbers)) }
