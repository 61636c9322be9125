package replicas

import (
	"slices"
	"strconv"
	"time"

	"github.com/interlock-go/lock/internal/stores/redisconn"
)

const (
	// maxSilence is how long ago a Sentinel must have heard from a live replica. It pings every second.
	maxSilence = 3 * time.Second
	// goneAfter is the silence after which a replica is ignored, since Sentinels list it for ever. It is
	// their default for failover-timeout, which limits a promotion.
	goneAfter = 3 * time.Minute
	// maxLinkDown is how long a replica counts after it has lost its master, which may restart while
	// the Sentinels promote the replica. By default they begin after 30 s.
	maxLinkDown = time.Minute
)

// views are the answers of several Sentinels.
type views []redisconn.SentinelView

// name reports whether one of them names that master.
func (all views) name(master string) bool {
	return slices.ContainsFunc(all, func(v redisconn.SentinelView) bool { return v.Master == master })
}

// coverage says which of the Sentinels have answered.
type coverage int

const (
	some    coverage = iota
	allLive          // the others take the rest for down
	everyOne
)

func (all views) heard() coverage {
	ids := make(map[string]bool)
	var live, known int
	for _, v := range all {
		ids[v.ID] = true
		live = max(live, v.Live)
		known = max(known, v.Known)
	}
	switch {
	case all == nil || len(ids) < live:
		return some
	case len(ids) < known:
		return allLive
	}
	return everyOne
}

// settle reports whether further Sentinels need not be asked.
func (all views) settle(q Question, master string) bool {
	if !all.name(master) {
		return all.heard() >= allLive
	}
	_, replaced := all.replacement(&q.found, master)
	hidesReplicas := slices.ContainsFunc(all, func(v redisconn.SentinelView) bool { return v.Unannounced })
	if replaced || all.heard() >= allLive {
		return true
	}
	return !hidesReplicas && len(all.doubts(q, master, some)) == 0
}

// probesSettle reports whether a probe can stand in for the other Sentinels. It cannot for a replica that
// has been silent for seconds: only the leading Sentinel knows whether that froze during its promotion.
func (all views) probesSettle(q Question, master string) bool {
	for _, d := range all.doubts(q, master, some) {
		if d.longSilent {
			return false
		}
	}
	return true
}

// replacement returns the replica that a Sentinel is promoting, or the master of the Sentinels if none
// names this one. A replica that is still attached has not taken over, whatever a Sentinel says.
func (all views) replacement(found *Info, master string) (addr string, ok bool) {
	named := all.name(master)
	for _, v := range all {
		if !named && !found.has(v.Master) {
			return v.Master, true
		}
		at := slices.IndexFunc(v.Replicas, func(r redisconn.SentinelEntry) bool { return r.HasFlag("promoted") })
		if at < 0 {
			if v.Promotes && v.Master == master { // a replica that it does not announce
				return "", true
			}
		} else if addr := v.Replicas[at].Addr(); addr != master && !attachedIn(v, found)(v.Replicas[at]) {
			return addr, true
		}
	}
	return "", false
}

// doubt is what the Sentinels say of a server that is not attached, and that none of them is promoting.
type doubt struct {
	needsProbe  bool
	likely      bool // it is a suspect if the probe is unclear
	notPromoted bool // each Sentinel has said so
	longSilent  bool // a Sentinel has not heard from it for maxSilence
}

// doubts returns the servers that may have replaced master, by their addresses.
func (all views) doubts(q Question, master string, heard coverage) map[string]doubt {
	doubts := make(map[string]doubt)
	for _, v := range all {
		if v.Master != master {
			continue
		}
		isAttached := attachedIn(v, &q.found)
		listsMore := countCandidates(v) > len(q.found.Attached)
		for _, r := range v.Replicas {
			isGone := !within(r, "last-ok-ping-reply", goneAfter) && indexOf(q.missing, r.Addr()) < 0
			if r.Addr() == master || isAttached(r) || isGone {
				continue
			}
			d := doubts[r.Addr()]
			if heard == some {
				d.needsProbe = d.needsProbe || within(r, "last-ok-ping-reply", maxSilence)
			} else { // a Sentinel could choose it now
				d.needsProbe = d.needsProbe || isCandidate(r) && !r.HasFlag("disconnected")
			}
			leftRecently := isCandidate(r) && within(r, "master-link-down-time", maxSilence)
			d.likely = d.likely || listsMore && leftRecently
			d.notPromoted = heard == everyOne
			d.longSilent = d.longSilent || !within(r, "last-ok-ping-reply", maxSilence)
			doubts[r.Addr()] = d
		}
	}
	for _, r := range q.missing {
		if d, isListed := doubts[r.Addr]; r.Addr != master && (r.Addr != "" || heard < everyOne) {
			leaderMayBeDown := q.paused && heard < everyOne
			d.needsProbe = d.needsProbe || heard == some || leaderMayBeDown || !isListed
			d.likely = d.likely || r.Online && !q.hasSuccessors()
			doubts[r.Addr] = d
		}
	}
	for _, v := range all {
		if v.Master != master && !q.found.has(v.Master) { // that Sentinel is ahead of the others, or behind
			hasJustSwitched := slices.ContainsFunc(v.Replicas, func(r redisconn.SentinelEntry) bool { return r.Addr() == master && isFormerMaster(r) })
			doubts[v.Master] = doubt{needsProbe: true, likely: hasJustSwitched || doubts[v.Master].likely}
		}
	}
	return doubts
}

// attachedIn returns a test for the entries of v. A Sentinel may know one replica by two addresses.
func attachedIn(v redisconn.SentinelView, found *Info) func(redisconn.SentinelEntry) bool {
	return func(r redisconn.SentinelEntry) bool {
		return found.has(r.Addr()) || r["runid"] != "" && slices.ContainsFunc(v.Replicas, func(other redisconn.SentinelEntry) bool {
			return other["runid"] == r["runid"] && found.has(other.Addr())
		})
	}
}

func countCandidates(v redisconn.SentinelView) int {
	ids := make(map[string]bool)
	for _, r := range v.Replicas {
		if isCandidate(r) && r.Addr() != v.Master {
			ids[r["runid"]] = true
		}
	}
	return len(ids)
}

// isCandidate reports whether r lives and has the master's data. The flags do not tell: a promotion
// sets disconnected, and s_down can take a minute.
func isCandidate(r redisconn.SentinelEntry) bool {
	return within(r, "last-ok-ping-reply", maxSilence) && within(r, "master-link-down-time", maxLinkDown) && !isFormerMaster(r)
}

// isFormerMaster holds from a Sentinel's switch until it has seen that server as a replica.
func isFormerMaster(r redisconn.SentinelEntry) bool { return r["master-host"] == "?" }

func within(r redisconn.SentinelEntry, field string, limit time.Duration) bool {
	ms, err := strconv.ParseInt(r[field], 10, 64)
	return err == nil && 0 <= ms && ms < limit.Milliseconds()
}
