package child

import (
	"slices"
	"strings"
)

// withoutServerSettings removes the variables that a developer's shell has for the team's own etcd,
// JVM or Postgres. A test's server would obey them, or refuse to start.
func withoutServerSettings(environment []string) []string {
	return slices.DeleteFunc(environment, func(entry string) bool {
		switch name, _, _ := strings.Cut(entry, "="); name {
		case "JAVA_TOOL_OPTIONS", "_JAVA_OPTIONS", "JDK_JAVA_OPTIONS":
			return true
		case "ETCD_UNSUPPORTED_ARCH": // some machines cannot run etcd without it
			return false
		default:
			return strings.HasPrefix(name, "ETCD_") || strings.HasPrefix(name, "PG")
		}
	})
}
