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
)

// scanCount is how many keys a server examines in one SCAN, which takes about a millisecond.
const scanCount = 500

// listScript reads locks. It skips keys of other types, and locks that are free: see inspectScript.
//
// KEYS lock and void, of each
// ARGV "1" to skip values that cannot be Interlock's
//
// It answers the key, the value and the remaining TTL in ms of each lock.
var listScript = NewScript(`
local answer, n = {}, 0
for i = 1, #KEYS, 2 do
  local held = redis.pcall('GET', KEYS[i])
  if type(held) == 'string' and (ARGV[1] ~= '1' or #held < 512 and string.find(held, '^%S+ [-+%dr]+ '))
    and type(redis.pcall('ZRANK', KEYS[i + 1], string.match(held, '^%w*'))) ~= 'number' then
    answer[n + 1], answer[n + 2], answer[n + 3] = KEYS[i], held, redis.call('PTTL', KEYS[i])
    n = n + 3
  end
end
return answer
`)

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
				locks := slices.DeleteFunc(p.entries, func(e driver.Entry) bool {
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
	entries []driver.Entry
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
				keys = append(keys, key, ks.Keys(name).Void())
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
func (ks Keyspace) readLocks(ctx context.Context, server goredis.UniversalClient, keys []any, batch int) ([]driver.Entry, error) {
	var requests []*Request
	for chunk := range slices.Chunk(keys, batch) {
		requests = append(requests, new(listScript.Run(len(chunk), append(chunk, ks.Raw)...)))
	}
	Send(ctx, server, requests...)
	var entries []driver.Entry
	for i, r := range requests {
		if batch > 2 && Answered(r.Err()) { // several hash slots, or a key that the user may not read
			return ks.readLocks(ctx, server, keys, 2)
		}
		// A migrating slot rejects missing keys, and the node that imports it redirects without ASKING.
		if isReply(r.Err(), "TRYAGAIN", "MOVED") {
			*r = listScript.Run(2, keys[i*batch], keys[i*batch], ks.Raw)
			r.UseSource() // ASKING would not cover a second attempt
			Send(ctx, server, new(Command("asking")), r)
		}
		if err := r.Err(); err != nil && !isOutOfReach(err) {
			return nil, err
		}
		reply, _ := r.Val().([]any)
		for ; len(reply) >= 3; reply = reply[3:] {
			key, _ := reply[0].(string)
			value, _ := reply[1].(string)
			left, _ := reply[2].(int64)
			name, _ := ks.name(key)
			if e := ks.holderEntry(name, value, time.Duration(left)*time.Millisecond); !ks.Raw || e.ID != ForeignID {
				entries = append(entries, e)
			}
		}
	}
	return entries, nil
}

// isOutOfReach reports whether a key has moved to another node, or belongs to another user.
func isOutOfReach(err error) bool {
	return goredis.HasErrorPrefix(err, "MOVED") || goredis.HasErrorPrefix(err, "ASK") ||
		goredis.HasErrorPrefix(err, "NOPERM") && strings.Contains(err.Error(), "key")
}

// yieldHolders yields the holders of locks, and reports whether to continue. It reads those of the
// shared locks in one pipeline. Each lock has its own script, so the server can serve others in between.
func (ks Keyspace) yieldHolders(ctx context.Context, client goredis.UniversalClient, locks []driver.Entry, yield func(driver.Entry, error) bool) bool {
	var shared []string
	var requests []*Request
	for _, e := range locks {
		if e.ID == "*" {
			shared = append(shared, e.Name)
			requests = append(requests, ks.inspectRequest(e.Name, false))
		} else if !yield(e, nil) {
			return false
		}
	}
	if len(requests) > 0 {
		Send(ctx, client, requests...)
	}
	for i, r := range requests {
		holders, err := ks.inspectResult(shared[i], r)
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
