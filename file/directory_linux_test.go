package file

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func TestUserDir_AnyEnvironment_IsTheAccountsOrRefused(t *testing.T) {
	home, other := t.TempDir(), t.TempDir()
	link := filepath.Join(other, "link")
	expect.OK(t, os.Symlink(home, link))
	for _, c := range []struct {
		account, home, state string
		refused              bool
	}{
		{home, home, "", false},
		{home, "", "", false},
		{home, link, "", false},
		{home, home, "relative", false},
		{home, other, link + "/.local/state", false},
		{"", home, "", false},
		{home, other, "", true},
		{home, home, other, true},
		{"", home, other, true},
		{"", "", "", true},
	} {
		t.Setenv("HOME", c.home)
		t.Setenv("XDG_STATE_HOME", c.state)
		dir, err := userDir(c.account)
		if errors.Is(err, lock.ErrInvalid) != c.refused || !c.refused && dir != home+"/.local/state/interlock" {
			t.Errorf("%+v: got %q, %v", c, dir, err)
		}
	}
}

func TestInitDir_LinkInItsPlace_IsNotFollowed(t *testing.T) {
	link := filepath.Join(serviceDir(t), "link")
	expect.OK(t, os.Symlink(t.TempDir(), link))
	if err := initDir(link); err == nil {
		t.Error("root has given the link's target away")
	}
}
