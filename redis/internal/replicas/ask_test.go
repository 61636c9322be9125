package replicas

import (
	"context"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/interlock-go/lock/internal/stores/redisconn"
)

// What replica y says of itself. The master has the ID a, and has replaced the one with the ID old.
const (
	refuses      = "refuses"
	isSilent     = "is silent"
	isNotAsked   = "must not be asked"
	starts       = "role:slave\nmaster_link_status:down\nmaster_link_down_since_seconds:-1"
	cannotLogIn  = "role:slave\nmaster_link_status:down\nmaster_link_down_since_seconds:40"
	lostLink     = "role:slave\nmaster_link_status:down\nmaster_link_down_since_seconds:1"
	followsIt    = "role:slave\nmaster_link_status:up\nmaster_replid:a"
	followsOld   = "role:slave\nmaster_link_status:up\nmaster_replid:old"
	replacedIt   = "role:master\nmaster_replid:b\nmaster_replid2:a"
	wasTheMaster = "role:master\nmaster_replid:old"
)

func replicaThat(t *testing.T, says string) InfoOf {
	return func(context.Context, string) (string, error) {
		switch says {
		case refuses:
			return "", os.NewSyscallError("connect", syscall.ECONNREFUSED)
		case isSilent:
			return "", context.DeadlineExceeded
		case isNotAsked:
			t.Error("the replica was asked")
		}
		return says, nil
	}
}

// question is for a master with these replicas, which has had those before.
func question(attached, before string) Question {
	q := Question{found: step{id: "a", attached: attached}.info(), last: step{id: "a", attached: before}.info()}
	q.found.FormerID = "old"
	q.missing = q.found.lacks(q.last.Attached)
	return q
}

func afterIdling(q Question) Question { q.gap = time.Hour; return q }

func y(e evidence) []suspect { return []suspect{{"y:1", e}} }

// sentinel is one of three. It names a master and lists one replica, with these fields changed.
func sentinel(id, master, replica string, fields ...string) redisconn.SentinelView {
	entry := redisconn.SentinelEntry{"ip": replica, "port": "1", "runid": replica, "flags": "slave", "last-ok-ping-reply": "500", "master-link-down-time": "0"}
	for _, field := range fields {
		key, value, _ := strings.Cut(field, "=")
		entry[key] = value
	}
	return redisconn.SentinelView{ID: id, Master: master + ":1", Live: 3, Known: 3, Replicas: []redisconn.SentinelEntry{entry}}
}

func TestAskSentinels(t *testing.T) {
	three := func(fields ...string) views {
		return views{sentinel("1", "m", "y", fields...), sentinel("2", "m", "y", fields...), sentinel("3", "m", "y", fields...)}
	}
	lost, idle := question("", "y"), question("", "")
	disconnected := three("flags=slave,disconnected")
	thirdIsDown := three()[:2]
	thirdIsDown[0].Live, thirdIsDown[1].Live = 2, 2
	thirdAndReplicaAreDown := three("flags=slave,s_down", "last-ok-ping-reply=6000")[:2]
	thirdAndReplicaAreDown[0].Live, thirdAndReplicaAreDown[1].Live = 2, 2
	waiting := lost
	waiting.paused = true
	unannounced := three()
	unannounced[0].Unannounced = true
	promotesUnannounced := slices.Clone(unannounced)
	promotesUnannounced[2].Promotes = true
	for name, c := range map[string]struct {
		views   views
		q       Question
		replica string
		settles bool
		want    []suspect
	}{
		"nothing is missing":                             {three()[:1], question("y", "y"), isNotAsked, true, nil},
		"it has been gone for long":                      {three("last-ok-ping-reply=999000")[:1], idle, isNotAsked, true, nil},
		"an idle store misses one that is gone":          {three("last-ok-ping-reply=999000"), afterIdling(lost), isNotAsked, true, nil},
		"it has a new address, and a Sentinel is silent": {three("last-ok-ping-reply=9000")[:2], afterIdling(question("z", "y")), isSilent, false, nil},
		"it is down":                            {disconnected, lost, isNotAsked, true, nil},
		"it cannot log in":                      {three("master-link-down-time=-1000"), idle, isNotAsked, true, nil},
		"it is starting":                        {three(), lost, starts, true, nil},
		"it has long been detached":             {three("master-link-down-time=9000"), idle, cannotLogIn, true, nil},
		"it has just lost its link":             {three(), idle, lostLink, true, y(detached)},
		"it still follows the former master":    {three(), idle, followsOld, true, y(detached)},
		"INFO has another address for it":       {three(), question("z", "z"), followsIt, true, nil},
		"and it cannot be asked":                {three(), question("z", "z"), isSilent, true, nil},
		"it is being promoted":                  {three("flags=slave,disconnected,promoted")[:1], idle, isNotAsked, true, y(promoted)},
		"another replica stands in":             {append(three()[:2], sentinel("3", "m", "y", "flags=slave,promoted")), question("z", ""), isNotAsked, true, y(promoted)},
		"its promotion has no effect":           {three("flags=slave,promoted")[:1], question("y", "y"), isNotAsked, true, nil},
		"somebody else has promoted it":         {three(), lost, replacedIt, true, y(detached)},
		"it is down with its Sentinel":          {disconnected[:2], lost, refuses, false, nil},
		"it is silent, and so is a Sentinel":    {disconnected[:2], lost, isSilent, false, y(silent)},
		"the same, for a new store":             {disconnected[:2], idle, isSilent, false, y(silent)},
		"one Sentinel answers twice":            {views{disconnected[0], disconnected[0], disconnected[1]}, lost, isSilent, false, y(silent)},
		"a silent Sentinel has promoted it":     {disconnected[:2], idle, replacedIt, false, y(isMaster)},
		"that Sentinel counts as down":          {thirdIsDown, idle, replacedIt, true, y(isMaster)},
		"both are down":                         {thirdAndReplicaAreDown, lost, isNotAsked, true, nil},
		"both are down during a promotion":      {thirdAndReplicaAreDown, waiting, isSilent, true, y(silent)},
		"all are silent":                        {nil, lost, replacedIt, false, y(isMaster)},
		"it is the former master":               {three("master-host=?")[:2], idle, wasTheMaster, false, nil},
		"one Sentinel has switched":             {append(disconnected[:2:2], sentinel("3", "y", "m", "master-host=?")), idle, isSilent, true, y(silent)},
		"one Sentinel is behind":                {views{sentinel("3", "y", "m"), three()[0]}, question("y", "y"), isNotAsked, true, nil},
		"no Sentinel names the master":          {views{sentinel("3", "y", "m", "master-host=?")}, idle, isNotAsked, false, y(promoted)},
		"a replica is not announced":            {unannounced[:1], question("y", ""), isNotAsked, false, nil},
		"one that is not announced is promoted": {promotesUnannounced, question("y", ""), isNotAsked, true, []suspect{{"", promoted}}},
		"one that is not listed has taken over": {three(), question("y", "yz"), replacedIt, true, []suspect{{"z:1", isMaster}}},
	} {
		t.Run(name, func(t *testing.T) {
			var got []suspect
			if addr, ok := c.views.replacement(&c.q.found, "m:1"); ok {
				got = []suspect{{addr, promoted}}
			} else {
				got = weighDoubts(t.Context(), &c.q, c.views.doubts(c.q, "m:1", c.views.heard()), replicaThat(t, c.replica)).suspects
			}
			if settles := c.views.settle(c.q, "m:1"); settles != c.settles || !slices.Equal(got, c.want) {
				t.Errorf("got %v and %t, want %v and %t", got, settles, c.want, c.settles)
			}
		})
	}
}

func TestCollectionFor_OneSentinelIsLate_WaitsUnlessAProbeStandsIn(t *testing.T) {
	for name, c := range map[string]struct {
		lastPing       string
		isSilent, want bool
	}{
		"the replica has just answered": {"500", false, true},
		"the replica may be frozen":     {"4000", false, false},
		"that Sentinel has been silent": {"4000", true, true},
	} {
		got := views{sentinel("1", "m", "y", "last-ok-ping-reply="+c.lastPing)}
		if usable := collectionFor(new(question("", "")), "m:1").usable(got, c.isSilent); usable != c.want {
			t.Errorf("%s: usable is %t", name, usable)
		}
	}
}

func TestCollectionFor_MasterHasAnsweredSlowly_WaitsLonger(t *testing.T) {
	for took, want := range map[time.Duration][2]time.Duration{
		time.Millisecond:       {briefTimeout, askTimeout},
		200 * time.Millisecond: {time.Second, time.Second},
		time.Minute:            {redisconn.SentinelTimeout, redisconn.SentinelTimeout},
	} {
		if c := collectionFor(&Question{took: took}, "m:1"); c.brief != want[0] || c.timeout != want[1] {
			t.Errorf("after %v: got %v and %v, want %v", took, c.brief, c.timeout, want)
		}
	}
}

func TestAskCluster(t *testing.T) {
	idle := afterIdling(question("", "y"))
	for name, c := range map[string]struct {
		listed  []string
		q       Question
		replica string
		want    []suspect
	}{
		"nothing is missing":                {[]string{"y:1"}, question("z", "z"), isNotAsked, nil},
		"it is down":                        {[]string{"y:1"}, question("", "y"), refuses, nil},
		"it cannot log in":                  {[]string{"y:1"}, question("", ""), cannotLogIn, nil},
		"it is silent":                      {[]string{"y:1"}, question("", ""), isSilent, y(silent)},
		"it has taken over":                 {[]string{"y:1"}, question("", "y"), replacedIt, y(isMaster)},
		"a syncing replica stands in":       {[]string{"y:1"}, question("1", ""), replacedIt, y(isMaster)},
		"it has just joined, and left":      {nil, question("", "y"), isNotAsked, y(silent)},
		"it has failed since the last lock": {nil, idle, isNotAsked, nil},
	} {
		t.Run(name, func(t *testing.T) {
			if got := weighListed(t.Context(), c.q, c.listed, replicaThat(t, c.replica)).suspects; !slices.Equal(got, c.want) {
				t.Errorf("got %v, want %v", got, c.want)
			}
		})
	}
}

func TestUnlisted(t *testing.T) {
	restarted := question("", "y")
	restarted.found = Info{ID: "c"}
	var says string
	u := NewUnlisted(func(ctx context.Context, addr string) (string, error) { return replicaThat(t, says)(ctx, addr) })
	for i, c := range []struct {
		q       Question
		replica string
		want    []suspect
	}{
		{question("", "y"), isSilent, y(stalled)},
		{question("", "Y"), isSilent, y(silent)},
		{afterIdling(question("", "y")), isSilent, y(silent)},
		{afterIdling(question("z", "y")), isSilent, nil},
		{afterIdling(question("z", "y")), replacedIt, y(isMaster)},
		{question("y", ""), isNotAsked, nil},
		{question("", ""), isNotAsked, nil},
		{restarted, replacedIt, y(isMaster)},
		{question("", "y"), refuses, nil},
		{question("", ""), replacedIt, y(isMaster)}, // it has returned unseen
		{question("y", ""), isNotAsked, nil},
	} {
		says = c.replica
		if got := u.Ask(t.Context(), c.q).suspects; !slices.Equal(got, c.want) {
			t.Errorf("step %d: got %v, want %v", i, got, c.want)
		}
	}
}
