//go:build !unix

package file

import "github.com/interlock-go/lock/internal/storekit/checkup"

// checkWritable reports that access cannot be tested here without writing.
func checkWritable(dir string) []checkup.Finding {
	return []checkup.Finding{checkup.Unchecked("write access to "+dir, "every lock is a file", "take a lock with interlock run")}
}

// checkOwners finds nothing: files inherit the permissions of their directory.
func checkOwners(string) []checkup.Finding { return nil }
