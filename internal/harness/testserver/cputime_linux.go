package testserver

import (
	"bytes"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"
)

// CPUTime returns the CPU time used by the given processes and all their descendants,
// including the descendants that have exited.
func CPUTime(pids ...int) (sum time.Duration) {
	for _, pid := range pids {
		stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
		fields := strings.Fields(string(stat[bytes.LastIndexByte(stat, ')')+1:])) // the name may contain spaces
		if err != nil || len(fields) < 15 {
			continue // it has exited
		}
		for _, field := range fields[11:15] { // utime, stime, cutime, cstime
			ticks, _ := strconv.Atoi(field)
			sum += time.Duration(ticks) * 10 * time.Millisecond
		}
		children, _ := ChildrenOf(pid)
		sum += CPUTime(children...)
	}
	return sum
}
