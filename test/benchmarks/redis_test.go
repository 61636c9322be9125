package benchmarks

import (
	"testing"

	"github.com/interlock-go/lock/internal/harness/testserver"
)

func redisServer(b *testing.B) string {
	return testserver.NeedRedis(b, testserver.RedisOptions{Own: true}).Addr()
}

func BenchmarkRedis(b *testing.B) {
	runWorkloads(b, redisServer(b),
		pair(pairTable, pairSlice),
		callers(callersTable, 32, short),
		callers(manyCallersTable, 128, short),
		handOff(handOffTable),
		handOff(redisLongWait),
		contend(contendedTable, 8),
		contend(crowdTable, 32),
		contend(holdTable, 8),
		sale(redisSale),
	)
}
