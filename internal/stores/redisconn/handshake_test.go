package redisconn

import (
	"context"
	"testing"

	goredis "github.com/redis/go-redis/v9"
)

func TestMode(t *testing.T) {
	for _, server := range []string{"redis", "server"} { // Redis, Valkey
		if mode := Mode("# Server\r\n" + server + "_mode:cluster\r\nos:Linux\r\n"); mode != "cluster" {
			t.Errorf("%s_mode: %q", server, mode)
		}
	}
}

// migratingSlot answers as a Cluster that is moving the hash slot of the first key that it gets.
type migratingSlot struct {
	goredis.UniversalClient

	key any
}

type tryAgainError struct{}

func (tryAgainError) Error() string { return "TRYAGAIN Multiple keys request during rehashing of slot" }
func (tryAgainError) RedisError()   {}

func (m *migratingSlot) Process(_ context.Context, cmd goredis.Cmder) error {
	const firstKey = 3 // after EVAL, the script and the number of keys
	if m.key == nil {
		m.key = cmd.Args()[firstKey]
	}
	if cmd.Args()[firstKey] == m.key {
		cmd.SetErr(tryAgainError{})
	} else {
		cmd.(interface{ SetVal(value any) }).SetVal("")
	}
	return cmd.Err()
}

func TestCheckRights_SlotIsMigrating_UsesAnother(t *testing.T) {
	if mute, err := CheckRights(t.Context(), new(migratingSlot), "p:", "p:wake:", false); mute || err != nil {
		t.Errorf("got %v, %v", mute, err)
	}
}
