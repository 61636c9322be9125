package environ

import (
	"os"
	"strings"

	"github.com/interlock-go/lock/internal/base/urltypo"
)

// StrayParameter returns a variable that is named like a URL parameter, or "". A shell reads
// "LOCK_URL=redis://host?prefix=shop&ttl=15s interlock" as two commands, and the second has
// only the variable ttl.
func StrayParameter(env []string) string {
	for _, v := range env {
		if name, _, _ := strings.Cut(v, "="); urltypo.IsParameter(name) {
			return name
		}
	}
	return ""
}

// SplitOff is StrayParameter for a command that has its URLs all the same: the shell may have dropped
// a second store, or a LOCK_URL that was to replace an exported one. It knows only the parameters
// that a script is unlikely to use as names of its own, and that urls do not have.
func SplitOff(urls ...string) string {
	for _, name := range []string{"token_base", "fencing"} {
		if os.Getenv(name) != "" && !strings.Contains(strings.Join(urls, " "), name+"=") {
			return name
		}
	}
	return ""
}
