package redlock

import (
	"fmt"
	"strings"
	"testing"

	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/storekit/checkup"
)

func TestCheckup_UnsafeURL_IsReported(t *testing.T) {
	t.Parallel()
	ss := start(t, 1, testserver.RedisOptions{})
	for _, setting := range []string{"quarantine=off", "eviction=allow"} {
		all, err := openStore(t, urlOf(ss.addrs(), setting)).(checkup.Patient).Checkup(t.Context())
		must(t, err)
		if text := fmt.Sprint(all); !strings.Contains(text, setting+" is set") || strings.Count(text, " is set") != 1 {
			t.Errorf("with %s: %s", setting, text)
		}
	}
}
