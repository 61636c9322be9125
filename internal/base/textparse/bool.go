// Package textparse reads the values that people write in flags, URLs and config files.
package textparse

import "strings"

// Bool accepts true, yes, on and 1, and their opposites, in any case.
func Bool(s string) (value, ok bool) {
	switch strings.ToLower(s) {
	case "true", "yes", "on", "1":
		return true, true
	case "false", "no", "off", "0":
		return false, true
	}
	return false, false
}
