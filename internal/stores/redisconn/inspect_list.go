package redisconn

import (
	"context"
	"iter"
	"slices"
	"strings"
	"sync"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/contract"
)

// scanCount is how many keys a server examines in one SCAN, which takes about a millisecond.
const scanCount = 500

// listScript reads locks. It skips keys of other types, and locks that are free: see inspectScript.
//
// KEYS lock, void and queue, of each
// ARGV "1" to skip values that cannot be Interlock's
//
// It answers the time in µs, and then for each lock its key, its value, its remaining TTL in ms,
// and that of its queue.
var listScript = NewScript(`
local t = redis.call('TIME')
local answer, n = {t[1] * 1000000 + t[2]}, 1
for i = 1, #KEYS, 3 do
  local held = redis.pcall('GET', KEYS[i])
  if type(held) == 'string' and (ARGV[1] ~= '1' or #held < 512 and string.find(held, '^%S+ [-+%dr]+ '))
    and type(redis.pcall('ZRANK', KEYS[i + 1], string.match(held, '^%w*'))) ~= 'number' then
    answer[n + 1], answer[n + 2], answer[n + 3] = KEYS[i], held, redis.call('PTTL', KEYS[i])
    answer[n + 4] = redis.call('PTTL', KEYS[i + 2])
    n = n + 4
  end
end
return answer
`)

// keysPerLock is the number of keys that listScript takes for each lock.
const keysPerLock = 3

// listedLock is a lock as listScript found it.
type listedLock struct {
	driver.Entry
	hasQueue bool
}

// List yields the holders of the locks whose names begin with start. It scans each server in
// small steps, so that other clients do not wait.
func (ks Keyspace) List(ctx context.Context, client goredis.UniversalClient, start string) iter.Seq2[driver.Entry, error] {
	return func(yield func(driver.Entry, error) bool) {
		all, err := servers(ctx, client)
		if err != nil {
			yield(driver.Entry{}, Explain(err))
			return
		}
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		pattern := ks.pattern(start)
		seen := make(map[string]bool) // SCAN may return a key twice
		for _, server := range all {
			for next := ks.scan(ctx, server, 0, pattern); next != nil; {
				p := <-next
				if p.err != nil {
					yield(driver.Entry{}, Explain(p.err))
					return
				}
				if next = nil; p.cursor != 0 {
					next = ks.scan(ctx, server, p.cursor, pattern)
				}
				locks := slices.DeleteFunc(p.entries, func(e listedLock) bool {
					repeated := seen[e.Name]
					seen[e.Name] = true
					return repeated
				})
				if !ks.yieldHolders(ctx, client, locks, yield) {
					return
				}
			}
		}
	}
}

// page is the result of one SCAN.
type page struct {
	entries []listedLock
	cursor  uint64
	err     error
}

// scan fetches a page in the background, while the caller consumes the previous one.
func (ks Keyspace) scan(ctx context.Context, server goredis.UniversalClient, cursor uint64, pattern string) <-chan page {
	result := make(chan page, 1)
	go func() {
		found, next, err := server.Scan(ctx, cursor, pattern, scanCount).Result()
		var keys []any
		for _, key := range found {
			if name, ok := ks.name(key); ok {
				k := ks.Keys(name)
				keys = append(keys, key, k.Void(), k.Queue)
			}
		}
		p := page{cursor: next, err: err}
		if err == nil && len(keys) > 0 {
			p.entries, p.err = ks.readLocks(ctx, server, keys, len(keys))
		}
		result <- p
	}()
	return result
}

// readLocks runs listScript on keys, in one pipeline with batch keys a request.
func (ks Keyspace) readLocks(ctx context.Context, server goredis.UniversalClient, keys []any, batch int) ([]listedLock, error) {
	var requests []*Request
	for chunk := range slices.Chunk(keys, batch) {
		requests = append(requests, new(listScript.Run(len(chunk), append(chunk, ks.Raw)...)))
	}
	Send(ctx, server, requests...)
	var entries []listedLock
	for i, r := range requests {
		if batch > keysPerLock && Answered(r.Err()) { // several hash slots, or a key that the user may not read
			return ks.readLocks(ctx, server, keys, keysPerLock)
		}
		// A migrating slot rejects missing keys, and the node that imports it redirects without ASKING.
		isMigrating := isReply(r.Err(), "TRYAGAIN", "MOVED")
		if isMigrating {
			*r = listScript.Run(keysPerLock, keys[i*batch], keys[i*batch], keys[i*batch], ks.Raw)
			r.UseSource() // ASKING would not cover a second attempt
			Send(ctx, server, new(Command("asking")), r)
		}
		if err := r.Err(); err != nil && !isOutOfReach(err) {
			return nil, err
		}
		reply, _ := r.Val().([]any)
		if len(reply) == 0 {
			continue
		}
		now, _ := reply[0].(int64)
		for reply = reply[1:]; len(reply) >= 4; reply = reply[4:] {
			key, _ := reply[0].(string)
			value, _ := reply[1].(string)
			left, _ := reply[2].(int64)
			queueLeft, _ := reply[3].(int64)
			name, _ := ks.name(key)
			if e := ks.holderEntry(name, value, time.Duration(left)*time.Millisecond, now); !ks.Raw || e.ID != ForeignID {
				entries = append(entries, listedLock{e, queueLeft > 0 && !isMigrating})
			}
		}
	}
	return entries, nil
}

// isOutOfReach reports whether a key has moved to another node, or belongs to another user.
func isOutOfReach(err error) bool {
	moved := goredis.HasErrorPrefix(err, "MOVED") || goredis.HasErrorPrefix(err, "ASK")
	forbidden := goredis.HasErrorPrefix(err, "NOPERM") && strings.Contains(err.Error(), "key")
	return moved || forbidden
}

// yieldHolders yields the holders of locks, and reports whether to continue. It reads those of the
// shared locks, and any waiters that ctx asks for, in one pipeline. Each lock has its own script, so
// the server can serve others in between.
func (ks Keyspace) yieldHolders(ctx context.Context, client goredis.UniversalClient, locks []listedLock, yield func(driver.Entry, error) bool) bool {
	var names []string
	var requests []*Request
	for _, e := range locks {
		withWaiters := e.hasQueue && contract.WantsWaiters(ctx)
		if e.ID == "*" || withWaiters {
			names = append(names, e.Name)
			requests = append(requests, ks.inspectRequest(e.Name, withWaiters))
		} else if !yield(e.Entry, nil) {
			return false
		}
	}
	if len(requests) > 0 {
		Send(ctx, client, requests...)
	}
	for i, r := range requests {
		holders, err := ks.inspectResult(names[i], r)
		if err != nil {
			yield(driver.Entry{}, err)
			return false
		}
		for _, e := range holders {
			if !yield(e, nil) {
				return false
			}
		}
	}
	return true
}

// servers returns the server of client, or all masters of a Cluster.
func servers(ctx context.Context, client goredis.UniversalClient) ([]goredis.UniversalClient, error) {
	cluster, ok := Unwrap(client).(*goredis.ClusterClient)
	if !ok {
		return []goredis.UniversalClient{client}, nil
	}
	var mu sync.Mutex
	var all []goredis.UniversalClient
	err := ForEachMaster(ctx, cluster, func(_ context.Context, c *goredis.Client) error {
		mu.Lock()
		defer mu.Unlock()
		all = append(all, c)
		return nil
	})
	return all, err
}
