package pgerr

import (
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
)

func TestClassifyOpenError_TranslatedSeverity_NamesTheSetting(t *testing.T) {
	for _, pg := range []*pgconn.PgError{{Severity: "FATAL"}, {Severity: "ВАЖНО", SeverityUnlocalized: "FATAL"}} {
		pg.Code = "55P02"
		if err := ClassifyOpen(pg); !strings.Contains(err.Error(), "rejects a connection setting") {
			t.Errorf("severity %s: got %v", pg.Severity, err)
		}
	}
}
