//go:build unix

package file

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/harness/child"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// account is the user that runs a child.
type account struct{ uid, gid uint32 }

var (
	self  = account{uint32(os.Getuid()), uint32(os.Getgid())}
	alice = account{64001, 64001}
	bob   = account{64002, 64002}
)

// useAs runs a child as another user, which takes lock "a" in dir and holds it. It
// returns the lock's token or the error.
func useAs(t *testing.T, who account, umask int, dir string, env ...string) (said string, release func()) {
	t.Helper()
	program := os.Args[0]
	if who != self { // which may not look into the folder of the test's own program
		program = copied(t, program)
	}
	cmd := exec.Command(program)
	cmd.Env = []string{childRole + "=use", childDir + "=" + dir, fmt.Sprintf("%s=%o", childUmask, umask), "HOME=" + os.Getenv("HOME"), "GORACE=" + os.Getenv("GORACE")}
	cmd.Env = append(cmd.Env, env...)
	if who != self {
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: who.uid, Gid: who.gid, Groups: []uint32{staff}}}
	}
	cmd.Stderr = os.Stderr
	in, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	lines := make(chan string, 1)
	process, err := child.Start(cmd, func(line []byte) bool {
		select {
		case lines <- string(line):
		default:
		}
		return true
	})
	expect.OK(t, err)
	done := func() {
		_ = in.Close()
		_ = process.Wait()
	}
	t.Cleanup(done)
	select {
	case line := <-lines:
		return line, done
	case <-time.After(time.Minute):
		process.Kill()
		t.Fatalf("the child said nothing: %s", process.Why())
		return "", nil
	}
}

// use takes lock "a", says its token, holds it until its input ends, and releases.
func use(dir string, umask int) error {
	syscall.Umask(umask)
	b, err := newStore(context.Background(), Options{Dir: dir})
	if err != nil {
		fmt.Println(err)
		return nil
	}
	if value := os.Getenv(childRecord); value != "" {
		return useRecord(b, value)
	}
	g := expect.NewClaim(b, "a")
	if os.Getenv(childShares) != "" {
		g.Others = driver.Any
	}
	if err := g.Take(context.Background()); err != nil {
		fmt.Println(err)
		return nil
	}
	fmt.Println("token", g.Token)
	_, _ = io.Copy(io.Discard, os.Stdin)
	return g.Free(context.Background())
}

const staff = 64100 // a group that alice and bob are in

func copied(t *testing.T, program string) string {
	t.Helper()
	dir := open755(t)
	path := filepath.Join(dir, "program")
	if os.Link(program, path) == nil {
		return path
	}
	data, err := os.ReadFile(program)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, data, 0o755); err != nil {
		t.Fatal(err)
	}
	return path
}

// open755 makes a folder that every user can enter; those of t.TempDir are not.
func open755(t *testing.T) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "interlock-users-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	if err := os.Chmod(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	return dir
}

func needRoot(t *testing.T) {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("only root can run processes of several users")
	}
}

// Users exclude each other in a directory where all of them may make files,
// whatever their umask is.
func TestUsersShareADirectory(t *testing.T) {
	needRoot(t)
	for _, c := range []struct {
		name string
		mode os.FileMode
		gid  int
	}{
		{"like /tmp", os.ModeSticky | 0o777, 0},
		{"of a group", 0o770, staff},
		{"of a group that new files get", os.ModeSetgid | 0o770, staff},
	} {
		for _, umask := range []int{0o022, 0o277} {
			t.Run(fmt.Sprintf("%s, umask %03o", c.name, umask), func(t *testing.T) {
				dir := filepath.Join(open755(t), "locks")
				if err := os.Mkdir(dir, 0o700); err != nil {
					t.Fatal(err)
				}
				if err := os.Chown(dir, 0, c.gid); err != nil {
					t.Fatal(err)
				}
				if err := os.Chmod(dir, c.mode); err != nil {
					t.Fatal(err)
				}
				said, release := useAs(t, alice, umask, dir)
				if !strings.HasPrefix(said, "token ") {
					t.Fatalf("the first user: %s", said)
				}
				if said, _ := useAs(t, bob, umask, dir); !strings.Contains(said, "held") {
					t.Errorf("the second user, while the first holds: %s", said)
				}
				release()
				said, release = useAs(t, bob, umask, dir)
				if !strings.HasPrefix(said, "token ") {
					t.Errorf("the second user, after the first: %s", said)
				}
				if said, _ := useAs(t, alice, umask, dir); !strings.Contains(said, "held") {
					t.Errorf("the first user, while the second holds: %s", said)
				}
				release()
				if umask == 0o022 {
					return // the other one is harder on readers
				}
				_, release = useAs(t, alice, umask, dir, childShares+"=yes")
				said, releaseToo := useAs(t, bob, umask, dir, childShares+"=yes")
				if !strings.HasPrefix(said, "token ") {
					t.Errorf("the second reader: %s", said)
				}
				release()
				if said, _ := useAs(t, alice, umask, dir); !strings.Contains(said, "held") {
					t.Errorf("a writer, while another user reads: %s", said)
				}
				releaseToo()
				said, release = useAs(t, alice, umask, dir)
				if !strings.HasPrefix(said, "token ") {
					t.Errorf("a writer, after the readers: %s", said)
				}
				release()
				if left, err := os.ReadDir(dir); err != nil || len(left) != 1 {
					t.Errorf("the directory has %v (%v), want one counter", left, err)
				}
			})
		}
	}
}

// A umask that takes rights from the user himself spoils neither a new directory
// nor a lock.
func TestUmask(t *testing.T) {
	who := self
	dir := t.TempDir()
	if os.Geteuid() == 0 { // whom no mode hinders
		who, dir = alice, open755(t)
		if err := os.Chmod(dir, 0o777); err != nil {
			t.Fatal(err)
		}
	}
	dir = filepath.Join(dir, "made", "here")
	for _, umask := range []int{0o277, 0o777, 0o022, 0o777} {
		said, release := useAs(t, who, umask, dir)
		if !strings.HasPrefix(said, "token ") {
			t.Errorf("with umask %03o: %s", umask, said)
		}
		release()
	}
}

// A service's user often has a home that is not there, and cannot be made.
func TestUserWithoutHome(t *testing.T) {
	needRoot(t)
	dir := open755(t)
	t.Setenv("HOME", filepath.Join(dir, "nowhere"))
	if said, _ := useAs(t, alice, 0o022, ""); !strings.Contains(said, "file:///var/lib/locks") {
		t.Errorf("the user is told %q, and not what to do", said)
	}
}

// serviceDir returns a directory that only alice can use.
func serviceDir(t *testing.T) string {
	t.Helper()
	needRoot(t)
	dir := filepath.Join(open755(t), "service")
	expect.OK(t, os.Mkdir(dir, 0o700))
	expect.OK(t, os.Chown(dir, int(alice.uid), int(alice.gid)))
	return dir
}

func TestRoot_InAServicesDirectory_LeavesItUsable(t *testing.T) {
	for _, below := range []string{"", "made/by/root"} {
		dir := filepath.Join(serviceDir(t), below)
		_, release := useAs(t, self, 0o077, dir)
		if said, _ := useAs(t, alice, 0o022, dir); !strings.Contains(said, "held") {
			t.Errorf("while root holds the lock: %s", said)
		}
		release()
		_, release = useAs(t, self, 0o077, dir, childShares+"=yes")
		said, releaseToo := useAs(t, alice, 0o022, dir, childShares+"=yes")
		if !strings.HasPrefix(said, "token ") {
			t.Errorf("while root reads: %s", said)
		}
		release()
		releaseToo()
		expect.OK(t, newTestStore(t, dir).RaiseRecord(t.Context(), "a", 1))
		if said, _ := useAs(t, alice, 0o022, dir); !strings.HasPrefix(said, "token ") {
			t.Errorf("after root: %s", said)
		}
		expect.OK(t, filepath.Walk(dir, func(path string, info os.FileInfo, err error) error {
			if err == nil && info.Sys().(*syscall.Stat_t).Uid != alice.uid {
				t.Errorf("%s does not belong to the directory's owner", path)
			}
			return err
		}))
	}
}

func TestCheckup_FilesOfRootInAServicesDirectory_AreNamed(t *testing.T) {
	s := newTestStore(t, serviceDir(t))
	_, release := useAs(t, alice, 0o022, s.dir)
	release()
	expect.OK(t, s.RaiseRecord(t.Context(), "a", 1))
	for _, owner := range []account{alice, self} {
		for _, path := range []string{s.counter(0), s.successPath("a")} {
			expect.OK(t, os.Chown(path, int(owner.uid), int(owner.gid)))
		}
		all, err := s.Checkup(t.Context())
		expect.OK(t, err)
		for _, name := range []string{"interlock-0.tokens", filepath.Base(s.successPath("a"))} {
			if strings.Contains(fmt.Sprint(all), name) != (owner == self) {
				t.Errorf("%s belongs to %d, and the findings are %v", name, owner.uid, all)
			}
		}
	}
}

func TestDefaultDirectory_OnlyTheShellSetsXDG_HasOneHolder(t *testing.T) {
	if runtime.GOOS == "darwin" {
		t.Skip("macOS has no XDG_STATE_HOME")
	}
	home := serviceDir(t)
	t.Setenv("HOME", home)
	if said, _ := useAs(t, alice, 0o022, ""); !strings.HasPrefix(said, "token ") {
		t.Fatalf("the cron job: %s", said)
	}
	for state, want := range map[string]string{".local/state/": "held", "state": "file://" + home + "/state/interlock keeps"} {
		if said, _ := useAs(t, alice, 0o022, "", "XDG_STATE_HOME="+home+"/"+state); !strings.Contains(said, want) {
			t.Errorf("with XDG_STATE_HOME=~/%s: %q, want %q", state, said, want)
		}
	}
}
