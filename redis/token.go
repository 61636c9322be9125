package redis

import (
	"strings"
	"sync"

	"github.com/interlock-go/lock/internal/stores/redisconn"
)

// counters names the keys of the counters from which acquireScript draws fencing tokens. A single
// server keeps one counter per prefix. A Cluster keeps one per hash slot, since a script reaches only
// the keys in its lock's slot.
//
//	prefixtoken       on a single server, or if the prefix has a hash tag of its own
//	prefix{7f}:token  in a Cluster: the tag is the least number, in base 36, with the lock's slot
type counters struct {
	prefix  string
	cluster bool

	once sync.Once
	tags []string // by slot
}

// key returns the key of a lock's counter. A lock always uses the same counter, so its tokens grow.
func (c *counters) key(lockKey string) string {
	_, afterBrace, hasBrace := strings.Cut(c.prefix, "{")
	prefixHasTag := hasBrace && strings.Contains(afterBrace, "}")
	if !c.cluster || prefixHasTag {
		return c.prefix + "token"
	}
	c.once.Do(func() { c.tags = redisconn.SlotTags(c.prefix) })
	return c.prefix + "{" + c.tags[redisconn.HashSlot(lockKey)] + "}:token"
}
