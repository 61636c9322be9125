package fence_test

import (
	"strings"
	"testing"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/fence"
)

func TestStaleError_DistanceOfTheTokens_DecidesTheAdvice(t *testing.T) {
	const now, minute = 1798e12, 60e6
	for name, c := range map[string]struct {
		presented, highest lock.Token
		retry, raiseBase   bool
	}{
		"a pause on Redis":                {now, now + 10*minute, true, false},
		"a pause on etcd":                 {5000, 5020, true, false},
		"a new ZooKeeper leader":          {7<<32 + 9, 8<<32 + 1, true, false},
		"the highest is unknown":          {now, 0, true, false},
		"a Postgres restored from a dump": {0x3_0000_0000, 0x4_0000_0000, true, false},
		"a Postgres failover":             {3 << 48, 3<<48 + 1<<36, true, false},
		"an empty etcd":                   {3, 5000, true, true},
		"a pause on a new etcd":           {3, 50, true, false},
		"a base from yesterday":           {now, now + 24*60*minute, true, false},
		"no base after a move":            {3, now, false, true},
		"back on the old store":           {now, 19e14 + 3, false, true},
	} {
		text := (&fence.StaleError{Resource: "a", Presented: c.presented, Highest: c.highest}).Error()
		if strings.Contains(text, "retry") != c.retry || strings.Contains(text, "token_base") != c.raiseBase {
			t.Errorf("%s: %s", name, text)
		}
	}
}
