package pgserver

import (
	"errors"
	"strings"
	"testing"

	"github.com/interlock-go/lock"
)

func TestCheckProduct_OtherLockManager_IsRefused(t *testing.T) {
	for product, status := range map[string]map[string]string{
		"CockroachDB": {"server_version": "13.0.0", "crdb_version": "CockroachDB CCL v24.1.0"},
		"YugabyteDB":  {"server_version": "15.2-YB-2.25.0.0-b0"},
	} {
		if err := checkProduct(func(name string) string { return status[name] }); !errors.Is(err, lock.ErrUnsupported) || !strings.Contains(err.Error(), product) {
			t.Errorf("%s: %v", product, err)
		}
	}
}
