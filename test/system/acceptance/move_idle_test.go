//go:build unix

package acceptance

import (
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/test/internal/catalog"
)

// nightlyJob is a service that takes no lock in step 2.
type nightlyJob struct {
	*workspace

	switches bool  // its operator runs the manual's command
	highest  int64 // the token that its storage has seen
	refused  int
}

func (j *nightlyJob) write(steps ...storeURLs) {
	for _, urls := range steps {
		out := j.interlock("run", "--url", urls.first, "--second-url", urls.second, "stock", "--", "printenv", "LOCK_TOKEN").exits(0).output()
		token, err := strconv.ParseInt(regexp.MustCompile(`(?m)^\d+$`).FindString(out), 10, 64)
		must(j.t, err)
		if token <= j.highest {
			j.refused++
		}
		j.highest = max(j.highest, token)
	}
}

// switchTokens runs the command with which the manual begins step 2.
func (j *nightlyJob) switchTokens(from, to string) {
	printed := regexp.MustCompile("(?s)Begin step 2 with.*?```text\ninterlock (.*?)\n").FindStringSubmatch(readFile(j.t, movePage))
	if printed == nil {
		j.t.Fatal("the manual has no command for step 2")
	}
	if j.switches {
		j.interlock(strings.Fields(strings.NewReplacer(`"$OLD"`, from, `"$NEW"`, to).Replace(printed[1]))...).exits(0)
	}
}

func TestMove_NoLockInStep2_TokensKeepGrowing(t *testing.T) {
	t.Parallel()
	for _, store := range []string{"etcd", "postgres"} {
		d := deploy(t, stores[store], catalog.Options{})
		for name, route := range map[string]func(j *nightlyJob, steps []storeURLs, beforeGoingBack func()){
			"steps 1 2 3 2 1": func(j *nightlyJob, steps []storeURLs, beforeGoingBack func()) {
				j.write(steps[3])
				beforeGoingBack()
				j.write(steps[3], steps[1], steps[1])
			},
			"a move back from step 1": func(j *nightlyJob, steps []storeURLs, beforeGoingBack func()) {
				beforeGoingBack()
				from := steps[3].first
				to := j.withDoctorsBase(from, steps[0].first)
				back := printedSteps(j.t, from, to)
				j.write(steps[1], back[1], steps[1], back[1])
				j.switchTokens(from, to)
				j.write(back[1], back[3])
			},
		} {
			t.Run(store+"/"+name, func(t *testing.T) {
				for _, switches := range []bool{false, true} {
					redis := testserver.NeedRedis(t, testserver.RedisOptions{Own: true})
					from := "redis://" + redis.Addr() + "?fencing=counter"
					j := &nightlyJob{workspace: newWorkspace(t, ""), switches: switches}
					to := j.withDoctorsBase(from, d.FencedURL)
					advice := j.interlock("doctor", "--url", from, "--second-url", to).exits(0, 1).prints("a base is for one service").output()
					mayForget := strings.Contains(advice, "may forget")
					if mayForget != (store == "postgres") {
						t.Errorf("doctor says:\n%s", advice)
					}
					steps := printedSteps(t, from, to)
					j.write(steps[0], steps[1])
					j.switchTokens(from, to)
					route(j, steps, func() {
						must(t, redis.Kill())
						must(t, redis.Restart()) // empty
						if mayForget {           // otherwise the first command must suffice
							j.switchTokens(from, to)
						}
					})
					if (j.refused == 0) != switches {
						t.Errorf("%d writes were refused (with the command: %v)", j.refused, switches)
					}
				}
			})
		}
	}
}
