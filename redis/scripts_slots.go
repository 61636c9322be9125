package redis

import "strconv"

// A large semaphore has an index of its slots, so that a request need not read every holder. The
// index is at the start of the key holders, where its members look as if they had expired:
//
//	"<id>"    for each holder, scored by the number of its slot less driver.Any
//	"-"       the end of the index, scored 0
//
// So Inspect does not show it. Whoever adds a holder updates the index or removes it. An index
// therefore lacks no holder, and all holders have a slot and the same others. It is up to date
// unless it has more entries than there are holders: Break leaves one behind.

// minIndexed is the number of holders from which a grant builds the index.
const minIndexed = 16

// slotIndex has the functions with which acquireSharedScript chooses and records a slot. Their
// arguments are results of census.
var slotIndex = `
-- freeNumber returns the lowest number that none of n holders has.
local function freeNumber(n, taken)
  local low, high, middle = 0, n, n - 1
  while taken and taken[low] do
    low = low + 1
  end
  while not taken and low < high do -- up to the first gap, a number equals its rank in the index
    if numberAt(middle) == middle then
      low = middle + 1
    else
      high = middle
    end
    middle = math.floor((low + high) / 2)
  end
  return low
end

local function addEntry(holder, number)
  redis.call('ZADD', KEYS[4], number - ` + anyOthers + `, holder)
  start = start + 1
end

-- index adds the claim to the index, or builds the index anew, or removes it if the claim's others
-- differ from those of a holder. number is nil for a reader.
local function index(number, n, room, taken)
  local uniform = number and room == tonumber(others) and not mixed
  if uniform and not taken then
    return addEntry(id, number)
  end
  while start > 0 do
    redis.call('ZREM', KEYS[4], (at(0)))
    start = start - 1
  end
  if uniform and n >= ` + strconv.Itoa(minIndexed) + ` then
    taken[number] = id
    for used, holder in pairs(taken) do
      addEntry(holder, used)
    end
    redis.call('ZADD', KEYS[4], 0, '-')
    start = start + 1
  end
end
`
