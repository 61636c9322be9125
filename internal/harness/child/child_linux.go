package child

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"syscall"
	"time"
)

func dieWithParent(attr *syscall.SysProcAttr) { attr.Pdeathsig = syscall.SIGKILL }

// Of lists the processes whose parent is pid.
func Of(pid int) ([]int, error) {
	stats, err := filepath.Glob("/proc/[0-9]*/stat")
	if err != nil {
		return nil, err
	}
	var children []int
	for _, path := range stats {
		text, err := os.ReadFile(path)
		if err != nil {
			continue // it has ended meanwhile
		}
		if _, parent, ok := parseStat(text); !ok || parent != pid {
			continue
		}
		p, err := strconv.Atoi(filepath.Base(filepath.Dir(path)))
		if err != nil {
			return nil, err
		}
		children = append(children, p)
	}
	return children, nil
}

// parseStat reads "pid (name) state ppid …", whose name may have any byte.
func parseStat(text []byte) (state byte, parent int, ok bool) {
	_, rest, ok := bytes.Cut(text[bytes.LastIndexByte(text, ')')+1:], []byte(" "))
	if _, err := fmt.Sscanf(string(rest), "%c %d", &state, &parent); err != nil {
		return 0, 0, false
	}
	return state, parent, ok
}

// awaitStopped waits until no thread of a process runs.
func awaitStopped(pid int) error {
	for end := time.Now().Add(30 * time.Second); ; time.Sleep(time.Millisecond) {
		threads, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", pid))
		if err != nil {
			return err
		}
		running := ""
		for _, path := range threads {
			text, err := os.ReadFile(path)
			if err != nil {
				continue // it has ended meanwhile
			}
			if state, _, ok := parseStat(text); ok && (state == 'R' || state == 'S') {
				running = path
			}
		}
		if running == "" {
			return nil
		}
		if time.Now().After(end) {
			return fmt.Errorf("%s did not stop within 30s", running)
		}
	}
}
