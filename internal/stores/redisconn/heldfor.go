package redisconn

import (
	"strconv"
	"strings"
	"time"

	"github.com/interlock-go/lock/internal/storekit"
)

// minMicros is less than any time in µs since 1970, and more than any TTL in ms or count of requests.
const minMicros = 1e15

// HeldFor returns how long the holder with this entry has had its lock, or 0 if the entry does not
// say. left is the entry's remaining TTL, and now is the server's time in µs. The entry's second
// word has one of these forms:
//
//	…-<µs>    the time of the grant
//	0-<ms>    on Redis, the TTL of a lock that has not been renewed: see dateGrant in package redis
//	<token>   on Redis, a fencing token, which is the time of the grant
func HeldFor(entry string, left time.Duration, now int64) time.Duration {
	_, rest, _ := strings.Cut(entry, " ")
	word, _, _ := strings.Cut(rest, " ")
	before, digits, hasDash := strings.Cut(word, "-")
	if !hasDash {
		digits = word
	}
	n, _ := strconv.ParseInt(digits, 10, 64)
	switch {
	case n >= minMicros && n < 2*now:
		return storekit.HeldFor(time.Duration(now-n) * time.Microsecond)
	case n < minMicros && hasDash && before == "0" && left > 0:
		return storekit.HeldFor(time.Duration(n)*time.Millisecond - left)
	}
	return 0
}
