package child

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// User is the account of a server that refuses to run as root. nil is the current user.
type User struct{ uid, gid int }

// Own makes the user the owner of a file or directory.
func (u *User) Own(path string) error {
	if u == nil {
		return nil
	}
	return os.Chown(path, u.uid, u.gid)
}

// Run runs cmd as the user, without input, and waits for it. An error includes its output.
func (u *User) Run(cmd *exec.Cmd) error {
	u.apply(cmd)
	cmd.Env = withoutServerSettings(cmd.Environ())
	cmd.Stdin = strings.NewReader("")
	p, err := Start(cmd, nil)
	if err != nil {
		return err
	}
	if err := p.Wait(); err != nil {
		return fmt.Errorf("%s: %w: %s", filepath.Base(cmd.Path), err, p.Output())
	}
	return nil
}
