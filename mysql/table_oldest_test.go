//go:build oldest

package mysql_test

import (
	"context"
	"testing"

	"github.com/interlock-go/lock/conformance"
	"github.com/interlock-go/lock/internal/harness/testserver"
)

// The table's other tests are in module test, which always has the newest driver.
func TestConformance_Table(t *testing.T) {
	conformance.Run(t, conformance.Subject{
		Start: func(context.Context) (*conformance.Server, error) {
			s := testserver.NeedMariaDBWith(t, testserver.MariaDBOptions{Stock: true, Args: []string{"--max_connections=400"}})
			url := "mysql+table://root@" + s.Addrs()[0] + "/test"
			return &conformance.Server{URL: url, Pause: s.Pause, Resume: s.Resume, Kill: s.Kill, Restart: s.Restart}, nil
		},
		SmallestPool: func(url string) string { return url }, // its size is fixed
		Without:      []string{"Login", "Steal", "Residue"},
	})
}
