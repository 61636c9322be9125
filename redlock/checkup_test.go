package redlock

import (
	"fmt"
	"strings"
	"testing"

	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/storekit/checkup"
)

func TestCheckup_QuarantineOff_IsReported(t *testing.T) {
	t.Parallel()
	ss := start(t, 1, testserver.RedisOptions{})
	for setting, reported := range map[string]bool{"quarantine=off": true, "quarantine=on": false} {
		all, err := openStore(t, urlOf(ss.addrs(), setting)).(checkup.Patient).Checkup(t.Context())
		must(t, err)
		if text := fmt.Sprint(all); strings.Contains(text, "quarantine=off is set") != reported {
			t.Errorf("with %s: %s", setting, text)
		}
	}
}
