package environ

import (
	"strings"

	"github.com/interlock-go/lock/internal/storekit/urlparam"
)

// StrayParameter returns a variable that is named like a URL parameter, or "". A shell reads
// "LOCK_URL=redis://host?prefix=shop&ttl=15s interlock" as two commands, and the second has
// only the variable ttl.
func StrayParameter(env []string) string {
	for _, v := range env {
		if name, _, _ := strings.Cut(v, "="); urlparam.IsKnown(name) {
			return name
		}
	}
	return ""
}
