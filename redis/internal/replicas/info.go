package replicas

import (
	"net"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Info is a server's answer to INFO replication.
type Info struct {
	IsReplica bool
	// ID names the server's replication history, which a replica shares with its master. A restart or a
	// promotion changes it, and after a promotion FormerID is the ID of the master that was replaced.
	// Kvrocks has neither.
	ID, FormerID string

	// Attached are a master's replicas that have a connection, also those that still copy the data.
	Attached []Replica
	// Hidden counts further replicas, whose address INFO does not show. They may not exist.
	Hidden int

	// Of a replica.
	linkUp   bool
	lostLink bool // less than shortPause ago
}

// Replica is a line of a master's INFO.
type Replica struct {
	Addr       string
	Online     bool // it has the data
	Responsive bool // it is online, and has acknowledged recently
	offset     int64
}

// maxLag is the greatest lag of a healthy replica, which acknowledges every second. The server
// subtracts two times in whole seconds.
const maxLag = 2

// ParseInfo reads an answer to INFO. Azure Cache omits the lines of its replicas, and Redis Enterprise
// gives them port 0. A master that does not say how many it has is taken to have one.
func ParseInfo(text string) (info Info) {
	connected := 1
	hasLines := false
	for line := range strings.Lines(text) {
		switch key, value, _ := strings.Cut(strings.TrimSpace(line), ":"); key {
		case "role":
			info.IsReplica = value == "slave" || value == "replica"
		case "master_replid":
			info.ID = value
		case "master_replid2":
			info.FormerID = value
		case "connected_slaves":
			connected, _ = strconv.Atoi(value)
		case "master_link_status":
			info.linkUp = value == "up"
		case "master_link_down_since_seconds": // negative if it has had no link since it started
			seconds, _ := strconv.Atoi(value)
			info.lostLink = 0 <= seconds && seconds < int(shortPause/time.Second)
		default:
			if !isReplicaKey(key) {
				continue
			}
			hasLines = true
			if r := parseReplica(value); r.Addr != "" {
				info.Attached = append(info.Attached, r)
			} else if r.Responsive {
				info.Hidden++
			}
		}
	}
	if !hasLines && !info.IsReplica {
		info.Hidden = max(connected, 0)
	}
	return info
}

// isReplicaKey matches slave0, slave1 and so on.
func isReplicaKey(key string) bool {
	number, ok := strings.CutPrefix(key, "slave")
	return ok && number != "" && strings.Trim(number, "0123456789") == ""
}

// parseReplica reads a replica's fields. Kvrocks has no state and Dragonfly no offset, and their lag
// is not a time.
func parseReplica(fields string) Replica {
	var host, port, state, offset, lag string
	for field := range strings.SplitSeq(fields, ",") {
		switch key, value, _ := strings.Cut(field, "="); key {
		case "ip":
			host = value
		case "port":
			port = value
		case "state":
			state = value
		case "offset":
			offset = value
		case "lag":
			lag = value
		}
	}
	r := Replica{Online: state == "online" || state == "stable_sync" || state == ""}
	r.offset, _ = strconv.ParseInt(offset, 10, 64)
	seconds, _ := strconv.Atoi(lag)
	lagIsTime := state != "" && offset != ""
	r.Responsive = r.Online && (!lagIsTime || seconds <= maxLag)
	if port != "" && port != "0" {
		r.Addr = net.JoinHostPort(host, port)
	}
	return r
}

// Responsive returns how many of the attached replicas are.
func (i *Info) Responsive() (n int) {
	for _, r := range i.Attached {
		if r.Responsive {
			n++
		}
	}
	return n
}

func (i *Info) hidesAll() bool { return i.Hidden > 0 && i.Attached == nil }

func (i *Info) has(addr string) bool { return indexOf(i.Attached, addr) >= 0 }

// follows reports whether i is of a master that has replaced the one with id, or of its replica.
func (i *Info) follows(id string) bool { return id != "" && i.FormerID == id }

// lacks returns those of the expected replicas that are not attached.
func (i *Info) lacks(expected []Replica) (missing []Replica) {
	if slices.EqualFunc(i.Attached, expected, func(a, b Replica) bool { return a.Addr == b.Addr }) {
		return nil
	}
	unmatched := slices.Clone(i.Attached) // behind NAT, several can have one address
	for _, r := range expected {
		if at := indexOf(unmatched, r.Addr); at >= 0 {
			unmatched = slices.Delete(unmatched, at, at+1)
		} else {
			missing = append(missing, r)
		}
	}
	return missing
}

func indexOf(replicas []Replica, addr string) int {
	return slices.IndexFunc(replicas, func(r Replica) bool { return r.Addr == addr })
}
