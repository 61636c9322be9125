//go:build oldest

package postgres

import (
	"context"
	"strings"
	"testing"

	"github.com/interlock-go/lock/conformance"
)

// The table's other tests are in module test, which always has the newest pgx.
func TestConformance_Table(t *testing.T) {
	conformance.Run(t, conformance.Subject{
		Start: func(context.Context) (*conformance.Server, error) {
			s := own(t, "max_connections=400") // the suite has dozens of clients at a time
			url := strings.Replace(s.URL(), "://", "+table://", 1)
			return &conformance.Server{URL: url, Pause: s.Pause, Resume: s.Resume, Kill: s.Kill, Restart: s.Restart}, nil
		},
		SmallestPool: func(url string) string { return url }, // its size is fixed
		Without:      []string{"Login", "Steal", "Residue"},
	})
}
