// Package boolean parses the ways in which settings spell true and false.
package boolean

import "strings"

// Parse accepts true, yes, on and 1, and their opposites, in any case.
func Parse(s string) (value, ok bool) {
	switch strings.ToLower(s) {
	case "true", "yes", "on", "1":
		return true, true
	case "false", "no", "off", "0":
		return false, true
	}
	return false, false
}
