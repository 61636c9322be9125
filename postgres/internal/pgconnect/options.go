package pgconnect

import (
	"cmp"
	"fmt"
	"net"
	"strconv"
	"strings"
	"time"
)

// RequestTimeout limits a request that a store makes by itself.
const RequestTimeout = 5 * time.Second

// SessionOptions returns connection options whose TCP keep-alives detect a dead host within ttl.
func SessionOptions(ttl time.Duration) Options {
	return Options{
		ApplicationName: applicationName(ttl),
		KeepAlive:       net.KeepAliveConfig{Enable: true, Idle: min(WholeSeconds(ttl/3), time.Minute), Interval: WholeSeconds(ttl / 9), Count: 3},
	}
}

// QueryOptions returns the options for a connection that holds no locks.
func QueryOptions() Options { return SessionOptions(time.Minute) }

// WholeSeconds rounds d up to whole seconds, the system's unit, and to at least one.
func WholeSeconds(d time.Duration) time.Duration {
	return max((d + time.Second - 1).Truncate(time.Second), time.Second)
}

// applicationName returns a session's application_name. It tells other clients how long the session's
// locks can outlive their holders. It names no holder, since many share a session.
func applicationName(ttl time.Duration) string {
	return fmt.Sprintf("interlock %d", ttl.Milliseconds())
}

// TTLOfApplication is the inverse of applicationName.
func TTLOfApplication(name string) time.Duration {
	ms, _ := strings.CutPrefix(name, "interlock ")
	n, _ := strconv.ParseInt(ms, 10, 64) // 0 for other programs' names
	return time.Duration(n) * time.Millisecond
}

// DescribeApplication returns an application_name without the TTL, which people would take for an ID.
func DescribeApplication(name string) string {
	if name == applicationName(TTLOfApplication(name)) {
		return "interlock"
	}
	return cmp.Or(name, "no name")
}
