package redisconn

import (
	"cmp"
	"fmt"
	"strconv"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
)

// Record is what one server has of a job's last success: a hash at [Keys.Record], without a time
// to live. The zero value stands for no key.
type Record struct {
	Generation int64 // how often Redlock has removed the record
	Scheduled  int64 // Unix milliseconds; 0 after such a removal
}

// Compare orders records as the scripts do: a removal supersedes all that came before it.
func (r Record) Compare(other Record) int {
	return cmp.Or(cmp.Compare(r.Generation, other.Generation), cmp.Compare(r.Scheduled, other.Scheduled))
}

// ErrMalformedRecord says that a record's key holds other data.
var ErrMalformedRecord = fmt.Errorf("%w: the record's key holds other data: use another prefix in all programs, or remove it with once.Remove or interlock forget", lock.ErrRefused)

// recordPrelude sets generation and scheduled, which is -1 if the key holds other data.
//
// It begins with a write that changes nothing. A replica, whose record may be stale, refuses
// that. And a server at maxmemory refuses a script only if its first write may use more memory,
// so a job that has run gets its record.
var recordPrelude = `
local probe = redis.pcall('HDEL', KEYS[1], '')
if type(probe) == 'table' and string.find(probe.err, 'READONLY', 1, true) then
  return probe
end
local generation, scheduled = 0, 0
if redis.call('PTTL', KEYS[1]) ~= -2 then
  local text = redis.pcall('HGET', KEYS[1], 'scheduled')
  if type(text) == 'table' and not string.find(text.err, 'WRONGTYPE', 1, true) then
    return text
  end
  local function parse(field)
    local n = type(field) == 'string' and tonumber(string.match(field, '^%d+$') or '')
    return n and n <= ` + strconv.FormatInt(driver.MaxRecord, 10) + ` and n
  end
  scheduled = parse(text)
  generation = scheduled and parse(redis.call('HGET', KEYS[1], 'generation') or '0')
  if not generation then
    generation, scheduled = 0, -1
  end
end
`

// The scripts on a record have it as their only key, which a Cluster accepts while the hash slot
// migrates. Each answers {generation, scheduled}.
var (
	readRecordScript = NewScript(recordPrelude + `return {generation, scheduled}`)

	// raiseRecordScript writes even if the record stays the same, so that WAIT covers a repeated
	// request. Only a removal replaces other data.
	//
	// ARGV generation, scheduled.
	raiseRecordScript = NewScript(recordPrelude + `
local newGeneration, newScheduled = tonumber(ARGV[1]), tonumber(ARGV[2])
if scheduled < 0 then
  if newScheduled > 0 then
    return {generation, scheduled}
  end
  redis.call('DEL', KEYS[1])
end
if newGeneration > generation or newGeneration == generation and newScheduled > scheduled then
  generation, scheduled = newGeneration, newScheduled
end
redis.call('HSET', KEYS[1], 'scheduled', string.format('%.0f', scheduled))
if generation > 0 then
  redis.call('HSET', KEYS[1], 'generation', string.format('%.0f', generation))
end
return {generation, scheduled}
`)

	// deleteRecordScript writes even if there is no record, for the same reason.
	deleteRecordScript = NewScript(`
if redis.call('DEL', KEYS[1]) == 0 then
  redis.call('HSET', KEYS[1], 'scheduled', '0')
  redis.call('DEL', KEYS[1])
end
return {0, 0}
`)
)

// ReadRecord returns the request that reads a record at a master.
func (k Keys) ReadRecord() Request { return readRecordScript.Run(1, k.Record()) }

// RaiseRecord returns the request that sets a record to r, unless it is greater already.
func (k Keys) RaiseRecord(r Record) Request {
	return raiseRecordScript.Run(1, k.Record(), r.Generation, r.Scheduled)
}

// DeleteRecord returns the request that deletes a record's key.
func (k Keys) DeleteRecord() Request { return deleteRecordScript.Run(1, k.Record()) }

// ParseRecord returns the record that the server has after one of these requests.
func ParseRecord(r *Request) (Record, error) {
	if r.Err() != nil {
		return Record{}, Explain(r.Err())
	}
	reply, err := r.Int64Slice()
	switch {
	case err != nil || len(reply) != 2:
		return Record{}, fmt.Errorf("%w: unexpected reply %v", driver.ErrUnsupported, r.Val())
	case reply[1] < 0:
		return Record{}, ErrMalformedRecord
	}
	return Record{reply[0], reply[1]}, nil
}
