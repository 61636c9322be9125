package supervise

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// adoptOrphans makes this process a subreaper, so that its descendants stay descendants
// when their parents exit.
func adoptOrphans() {
	_ = unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) // a sandbox may refuse
}

// descendants lists the processes below this one, except skip and those below them.
func descendants(skip ...descendant) []descendant {
	if errors.Is(unix.Waitid(unix.P_ALL, 0, new(unix.Siginfo), unix.WEXITED|unix.WNOHANG|unix.WNOWAIT, nil), unix.ECHILD) {
		return nil
	}
	self, ok := readStat("self")
	if !ok {
		return nil
	}
	entries, _ := os.ReadDir("/proc") // use what could be read
	children := map[int][]procStat{}
	for _, e := range entries {
		if c := e.Name()[0]; c < '0' || c > '9' {
			continue
		}
		if p, ok := readStat(e.Name()); ok {
			children[p.parent] = append(children[p.parent], p)
		}
	}
	level := len(namespaceIDs(self.pid, "NSpid")) - 1
	var all []descendant
	for queue := children[self.pid]; len(queue) > 0; queue = queue[1:] {
		p := queue[0]
		d := descendant{
			pid: p.pid, group: p.group, child: p.parent == self.pid, name: p.name, state: p.state,
			daemon: p.session != self.session, background: p.ignored&keyboardSignals == keyboardSignals,
			nohup: p.ignored&(1<<(unix.SIGHUP-1)) != 0,
		}
		if level > 0 || self.pid != os.Getpid() { // /proc has the numbers of an outer PID namespace
			pids, groups := namespaceIDs(p.pid, "NSpid"), namespaceIDs(p.pid, "NSpgid")
			if level < 0 || level >= min(len(pids), len(groups)) {
				continue
			}
			d.pid, d.group = pids[level], groups[level]
		}
		if d.pid > 1 && !slices.ContainsFunc(skip, func(s descendant) bool { return s.pid == d.pid }) {
			all, queue = append(all, d), append(queue, children[p.pid]...)
		}
	}
	return all
}

type procStat struct {
	pid, parent, group, session int
	name                        string
	state                       byte
	ignored                     uint64 // a bit for each signal
}

const keyboardSignals = 1<<(unix.SIGINT-1) | 1<<(unix.SIGQUIT-1)

// readStat parses "pid (name) state ppid pgrp session …", where name may contain any byte.
func readStat(pid string) (p procStat, ok bool) {
	text, err := os.ReadFile("/proc/" + pid + "/stat")
	from, to := bytes.IndexByte(text, '('), bytes.LastIndexByte(text, ')')
	if err != nil || from < 0 || to < from {
		return p, false
	}
	var state string
	rest := string(text[to+1:])
	if _, err = fmt.Sscan(string(text[:from])+rest, &p.pid, &state, &p.parent, &p.group, &p.session); err != nil {
		return p, false
	}
	p.name, p.state = string(text[from+1:to]), state[0]
	if fields := strings.Fields(rest); len(fields) > 30 {
		p.ignored, _ = strconv.ParseUint(fields[30], 10, 64) // sigignore in proc(5)
	}
	return p, true
}

// namespaceIDs returns an ID of a process in each of its PID namespaces, outermost first.
func namespaceIDs(pid int, field string) []int {
	status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid)) // it may have exited
	_, rest, _ := strings.Cut(string(status), "\n"+field+":")
	rest, _, _ = strings.Cut(rest, "\n")
	var ids []int
	for word := range strings.FieldsSeq(rest) {
		id, err := strconv.Atoi(word)
		if err != nil {
			return nil
		}
		ids = append(ids, id)
	}
	return ids
}

// dieWithParent makes the kernel kill COMMAND if its guard is killed. That does not reach
// COMMAND's children, so interlock also kills the group.
func dieWithParent(sys *syscall.SysProcAttr) { sys.Pdeathsig = syscall.SIGKILL }
