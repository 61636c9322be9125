package redisfence

import (
	"context"
	"fmt"
	"strings"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock/fence"
)

// Adopt declares that the key named resource holds a token of format 1, not data. From then on
// every call for the resource, in any process, refuses a lower token. Call it once for each such
// resource. It is not needed for a name that ends in ":fence".
//
// Without Adopt that key may be data. If it holds a greater number than the token, Set and Run
// still refuse the write, unless the key is among their keys or a fenced write has put such a
// number there. Raise ignores it.
func Adopt(ctx context.Context, client goredis.Scripter, resource string) error {
	if err := fence.Presentable(resource, 1); err != nil {
		return err
	}
	if err := checkClient(client, resource); err != nil {
		return err
	}
	kindKey := strings.Replace(keyOf(resource), "}", "}.kind", 1)
	if err := client.Eval(ctx, `return redis.call('SET', KEYS[1], 'token')`, []string{kindKey}).Err(); err != nil {
		return fmt.Errorf("fence %q: %w", resource, err)
	}
	return nil
}

// readFormat1 raises highest to the token in the key RESOURCE. What that key holds, "token" or
// "data", is in interlock-fence:{TAG}.kind:RESOURCE if it is known.
//
// Both keys are in the token's hash slot, but are not declared: the user may have no right to
// RESOURCE, and a Cluster that migrates the slot refuses scripts with missing keys.
const readFormat1 = `
  local onlyRaise = table.remove(ARGV, 1) == '1'
  local head, resource = string.match(fence, '^([^}]*}):(.*)$')
  local kindKey = head .. '.kind:' .. resource
  local function record() -- '0' if the key is missing; false if it holds no token
    local value = redis.pcall('GET', resource)
    return not value and '0' or type(value) == 'string' and #value < 20 and string.match(value, '^[1-9]%d*$')
  end
  local kind, named = redis.pcall('GET', kindKey), false
  for _, key in ipairs(KEYS) do
    named = named or key == resource
  end
  local adopted = kind == 'token' or string.sub(resource, -6) == ':fence'
  local old = not named and kind ~= 'data' and (adopted or not onlyRaise) and record()
  if old and above(old, highest) then
    highest = old
  end
`

// markData defines finish. That marks the key RESOURCE as data if the script has named it and a
// later call could mistake it for a token.
const markData = `
  finish = function(answer)
    if named and not kind and (adopted or above(record() or '0', token)) then
      redis.pcall('SET', kindKey, 'data')
    end
    return answer
  end
`
