//go:build !linux

package supervise

// HasGuardAncestor is false: ancestors are examined only on Linux.
func HasGuardAncestor() bool { return false }
