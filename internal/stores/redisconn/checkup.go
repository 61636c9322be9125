package redisconn

import (
	"context"
	"fmt"
	"net"
	"regexp"
	"strconv"
	"strings"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock/internal/storekit/checkup"
)

// configPlaces is where an operator finds a server's settings without the command CONFIG.
const configPlaces = "the server's config file, or the settings of a managed service"

// Checkup checks the settings and the state of one server. quarantined says that the server has
// no vote after a restart, while others have the same locks.
func Checkup(ctx context.Context, client goredis.UniversalClient, addr string, quarantined bool) ([]checkup.Finding, error) {
	info, err := client.Info(ctx).Result()
	cli := cliFor(addr)
	var all []checkup.Finding
	if NotPermitted(err) {
		all = append(all, checkup.Unchecked(addr+": eviction policy, memory, snapshots, replicas and connections",
			"INFO is not permitted; a server that evicts locks would go unnoticed", "grant +info, or as an administrator run: "+cli+" INFO"))
	} else if err != nil {
		return nil, fmt.Errorf("%s: %w", addr, Explain(err))
	}
	found := func(grave bool, what, why, mend string) {
		all = append(all, checkup.Finding{Grave: grave, What: addr + ": " + what, Why: why, Mend: mend})
	}
	saves, configErr := client.ConfigGet(ctx, "*append*").Result()
	hasConfig := saves["appendonly"] != "" // managed services disable CONFIG, or hide most settings
	set := func(settings ...string) string {
		if !hasConfig {
			return "set " + strings.Join(settings, " and ") + " in " + configPlaces
		}
		var commands []string // in memory, then in the server's file
		for _, setting := range settings {
			commands = append(commands, cli+" CONFIG SET "+setting)
		}
		return strings.Join(append(commands, cli+" CONFIG REWRITE"), " && ")
	}
	number := func(field string) int64 {
		n, _ := strconv.ParseInt(InfoField(info, field), 10, 64)
		return n
	}
	if policy := InfoField(info, "maxmemory_policy"); policy != "" && policy != "noeviction" {
		found(true, "maxmemory-policy is "+policy, "under memory pressure the server evicts locks, which allows a second holder; with noeviction a full server rejects writes, so keep any cache on another server", set("maxmemory-policy noeviction"))
	}
	if most := number("maxmemory"); most > 0 && number("used_memory") > most/10*9 {
		found(true, fmt.Sprintf("%d of %d MB of memory are in use", number("used_memory")>>20, most>>20), "locks cannot be acquired once maxmemory is reached", set("maxmemory "+strconv.FormatInt(2*max(most, number("used_memory")), 10)))
	}
	if InfoField(info, "rdb_last_bgsave_status") == "err" {
		mend := "see the server's log, free its disk, then: " + cli + " BGSAVE"
		if !hasConfig {
			mend += "; on a managed service, ask the provider"
		}
		found(true, "the last snapshot failed", "with stop-writes-on-bgsave-error, the default, the server rejects writes until one succeeds", mend)
	}
	if configErr != nil && !Answered(configErr) {
		return all, fmt.Errorf("%s: %w", addr, Explain(configErr))
	}
	if !hasConfig && InfoField(info, "aof_enabled") == "0" {
		saves = map[string]string{"appendonly": "no"}
	}
	effect := func(loss string) string {
		if quarantined {
			return "after a restart the server is excluded from the quorum for max_ttl; locks survive if servers restart one at a time, that far apart"
		}
		return loss
	}
	if saves["appendonly"] != "" {
		switch {
		case saves["appendonly"] != "yes":
			mend := set("appendonly yes", "appendfsync always")
			if !hasConfig {
				mend += "; ElastiCache has no append-only file, so there accept this or use another store"
			}
			found(!quarantined, "appendonly is off", effect("a restart loses locks that are still held"), mend)
		case saves["appendfsync"] != "always":
			found(false, "appendfsync is "+saves["appendfsync"], effect("a host crash can lose recently acquired locks"), set("appendfsync always"))
		case saves["no-appendfsync-on-rewrite"] == "yes":
			found(false, "no-appendfsync-on-rewrite is yes", effect("a host crash during an AOF rewrite can lose locks despite appendfsync"), set("no-appendfsync-on-rewrite no"))
		}
	} else {
		mend := "look them up in " + configPlaces
		if NotPermitted(configErr) {
			mend += "; +config|get would let this user check, but also read the server's passwords"
		}
		all = append(all, checkup.Unchecked(addr+": persistence (appendonly, appendfsync)", "the server does not show these settings; "+effect("a restart may lose locks"), mend))
	}
	most := number("maxclients")
	if now := number("connected_clients"); most > 0 && now > most/10*9 {
		found(true, fmt.Sprintf("%d of %d connections are in use", now, most), "at maxclients, new clients cannot acquire locks and reconnecting ones cannot renew them", set("maxclients "+strconv.FormatInt(2*max(most, now), 10)))
	}
	return all, nil
}

// cliFor returns the redis-cli command for addr. Without options it would change the local server.
func cliFor(addr string) string {
	host, port, err := net.SplitHostPort(addr)
	switch {
	case err == nil && plainWord.MatchString(host+port):
		return "redis-cli -h " + host + " -p " + port
	case strings.HasPrefix(addr, "/") && plainWord.MatchString(addr):
		return "redis-cli -s " + addr
	}
	return "redis-cli -h HOST -p PORT"
}

// plainWord matches what needs no quotes in a shell.
var plainWord = regexp.MustCompile(`^[\w./:-]+$`)
