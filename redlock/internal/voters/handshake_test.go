package voters

import (
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func TestSyncsEveryWrite_OneSettingIsWeaker_IsFalse(t *testing.T) {
	for key, weaker := range map[string]string{"appendonly": "no", "appendfsync": "everysec", "no-appendfsync-on-rewrite": "yes"} {
		config := map[string]string{"appendonly": "yes", "appendfsync": "always"}
		config[key] = weaker
		if syncsEveryWrite(config) {
			t.Errorf("%s %s counts as durable", key, weaker)
		}
	}
}

// A restart loses nothing only if the run before it wrote each change to disk, and the new one
// read them.
func TestDurableIsSaidByBothRuns(t *testing.T) {
	t.Parallel()
	c := goredis.NewClient(&goredis.Options{Addr: testserver.NeedRedis(t, testserver.RedisOptions{Own: true}).Addr()})
	defer c.Close()
	var last string
	for i, run := range []struct {
		durable string
		kept    bool
	}{{"0", false}, {"1", false}, {"1", true}, {"0", false}, {"1", false}} {
		mark, err := c.Eval(t.Context(), markScript, []string{"mark"}, i, run.durable, 0).Text()
		expect.OK(t, err)
		if kept := since(mark) == last; kept != run.kept {
			t.Errorf("run %d kept the data of the one before: %v", i, kept)
		}
		last = since(mark)
		time.Sleep(5 * time.Millisecond)
	}
}
