//go:build !windows

package file

import "os/user"

// accountBase returns the home directory in the user's account, or "". For a user without an
// account, package user may take it from the environment.
func accountBase() string {
	u, err := user.Current()
	if err != nil {
		return ""
	}
	return u.HomeDir
}
