//go:build compat

package compat

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// A script is a series of invocations on an empty store. It states no results: those of the release
// are the reference. A line that ends in & goes on until the script's end.
//
// Beside the variables of a shell, lines have $ADDR, the address of the Redis in $URL, $SELF, the
// program, and $PAST, a time. Their folder has a copy of testdata/locks.yaml. No result may depend
// on the time of day, or on how long a line takes.
type script struct {
	name  string
	value string // of $VALUE
	lines []string
	// valid says that the last release must accept each line, so that a typo is noticed.
	valid bool
}

// uses has every subcommand and flag, and the results that a caller tells apart.
var uses = map[string]string{
	"help": `
		--help
		-h
		--version
		-v
		help run
		completion bash --no-descriptions
		completion fish --no-descriptions
		completion powershell --no-descriptions
		completion zsh --no-descriptions
		completion
		man $DIR`,
	"run": `
		run --json --ttl 1m --max-hold 1h --wait forever --owner 'a b' a -- $JOB '' -- --json -q
		run a --json --url $URL?fencing=counter -- $JOB exit 3
		run --json a -- $JOB kill
		run --json a -- $DIR/missing
		run --json a -- $DIR
		run --json --slots 2 a -- $JOB
		LOCK_NAME=outer LOCK_TOKEN=7 ttl=1 run a -- $JOB`,
	"held": `
		run --json --owner me a -- $JOB hold &
		run --json --quiet a -- $JOB
		run -q --wait 2s a -- $JOB
		run -qE0 a -- $JOB
		run -E 255 --conflict-exit-code=9 a -- $JOB
		acquire --json --quiet --conflict-exit-code 9 --for 1h a
		acquire -q -E 0 --for 1h a
		status --json --url $URL a
		status --json -- -a
		list --json --url $URL --number 1
		list --json -n 0 ''
		watch --json --url $URL a`,
	"holds": `
		run --json --min-hold 1h a -- $JOB
		status a
		run --json --skip-if-done 1h b -- $JOB
		run --json --skip-if-done 1h b -- $JOB
		run --max-hold 1s c -- sleep 600`,
	"break": `
		run --json --url file://$DIR/locks --ttl 3s a -- $JOB hold &
		break --json --url file://$DIR/locks --yes a
		break -y a`,
	"nested": `
		LOCK_URL=redis://app:secret@$ADDR run a -- $SELF run a -- $JOB
		LOCK_URL=redis://app:secret@$ADDR run --export-url a -- $JOB
		run --url $URL a -- $SELF status --json a`,
	"periods": `
		status --json --once-per 1h --overdue 2h a
		run --json --once-per 1h --scheduled $PAST a -- $JOB exit 3
		run --json --once-per 1h --scheduled $PAST a -- $JOB
		run --json --once-per 1h --scheduled $PAST a -- $JOB
		run --json --once-per 1h --scheduled $PAST --rerun a -- $JOB
		run --json --once-per 1d --scheduled $PAST a -- $JOB
		status --json --once-per 1h --overdue 2h a
		run --once-per 1h a -- $JOB
		status --json --once-per 1h --overdue 2h a
		forget --json --url $URL a
		forget --json a`,
	"other-schedule": `
		run --once-per 'CRON_TZ=UTC 7 * * * *' a -- $JOB
		status --json --once-per 1d --overdue 2d a`,
	"tickets": `
		acquire --json --url $URL?fencing=counter --for 1h --wait 1m --owner me a
		extend --json --url $URL?fencing=counter --for 2h --wait 1m $TICKET
		run --json --url $URL?fencing=counter --ticket $TICKET -- $JOB exit 3
		status --json a
		release --json --url $URL?fencing=counter --wait 1m $TICKET
		acquire --for 1h b
		break --json --yes b
		run --json --ticket $TICKET -- $JOB
		extend --json --for 1h $TICKET
		release --json $TICKET`,
	"ticket-in-use": `
		acquire --for 1h a
		run --ticket $TICKET -- $JOB hold &
		run --json --ticket $TICKET --wait 0s -E 9 -- $JOB
		release --json --wait 0s $TICKET`,
	"readers": `
		run --shared --owner me a -- $JOB hold &
		run --json -s a -- $JOB
		run --json a -- $JOB
		break --json --owner other a`,
	"further-locks": `
		run --json --once-per 1h --scheduled $PAST --lock b --lock c a -- $JOB
		run --json --once-per 1h --scheduled $PAST --start-within 1m d -- $JOB`,
	"move": `
		run --once-per 1h --scheduled $PAST a -- $JOB
		copy-records --json --url $URL --second-url $URL/1 --wait 1m a
		run --json --second-url $URL/1 --once-per 1h --scheduled $PAST a -- $JOB
		doctor --json --url $URL --second-url $URL/1 a
		forget --json --second-url $URL/1 a
		break --json --second-url $URL/1 --yes b
		run --json --second-url $URL/1 b -- $JOB hold &
		status --json --second-url $URL/1 b
		list --json --second-url $URL/1
		watch --json --second-url $URL/1 b`,
	"tickets-without-move": `
		acquire --second-url= --for 1h a
		extend --second-url= --for 2h $TICKET
		release --second-url= $TICKET`,
	"config": `
		run --json --config locks.yaml --locker inventory --once-per 1h --scheduled $PAST a -- $JOB
		forget --json --config locks.yaml --locker inventory a
		acquire --json --config locks.yaml --locker inventory --for 1h a
		extend --json --config locks.yaml --locker inventory --for 2h $TICKET
		release --json --config locks.yaml --locker inventory $TICKET
		break --json --config locks.yaml --locker inventory --yes a
		run --json --config locks.yaml --locker reports a -- $JOB hold &
		run --json --url $URL?prefix=shop a -- $JOB
		STAGE=test run --json --config locks.yaml --locker reports a -- $JOB
		status --json --config locks.yaml --locker reports a
		list --json --config locks.yaml --locker reports
		watch --json --config locks.yaml --locker reports a`,
	"config-move": `
		run --config locks.yaml --locker reports --once-per 1h --scheduled $PAST nightly -- $JOB
		NEW_URL=$URL/1 copy-records --json --config locks.yaml --locker reports
		status --json --url $URL/1 --once-per 1h --overdue 2h nightly
		NEW_URL=$URL/1 run --json --config locks.yaml --locker reports a -- $JOB hold &
		run --json --url $URL/1 a -- $JOB`,
	"config-tools": `
		doctor --json --config locks.yaml
		doctor --json --config locks.yaml --locker reports --locker inventory
		bench --json --config locks.yaml --locker reports --rounds 1 --for 10ms
		torture --json --config locks.yaml --locker reports --seed 1 --for 1s --ttl 3s`,
	"wrong-password": `
		run --json --url redis://app:wrong@$ADDR a -- $JOB
		status --json --url redis://app:wrong@$ADDR a`,
	"doctor": `
		doctor --json $URL
		doctor --url $URL --url file://$DIR`,
	"bench": `
		bench --url $URL --rounds 1 --for 10ms --callers 2 --ttl 3s
		bench --json --rounds 1 --for 10ms --html page.html`,
	"torture": `
		torture --json --url $URL --seed 1 --for 1s --ttl 3s --html page.html`,
}

// named gives the name $VALUE to each subcommand that takes one.
const named = `
	run --json --once-per 1h --scheduled $PAST $VALUE -- $JOB
	forget --json $VALUE
	acquire --json --for 1h $VALUE
	release $TICKET
	break --yes $VALUE
	run --json --owner=$VALUE $VALUE -- $JOB hold &
	status --json $VALUE
	list --json $VALUE
	watch --json $VALUE`

// A way to give the URL has variables, flags, or both.
type way struct{ env, flags string }

var (
	inVariable = way{env: "LOCK_URL=$URL"}
	inFlag     = way{flags: "--url $URL"}
)

// A cross runs lines with each value and each way. -sample takes the first two values, and the first way.
type cross struct {
	name   string
	lines  string
	values []string
	ways   []way
}

var crosses = []cross{
	{"name", named, []string{
		"s3://shop/terraform.tfstate", ` Größe "a" {b}*%2F\ `, "redis://app:secret@127.0.0.1:1/0", "https://127.0.0.1:1/a?b=c&d#e",
		"../a//b/", "a=b,c:done", "-", "help", "line\nbreak", "\xff", "ticket.v1_0123456789abcdefABCDEF", strings.Repeat("n", 200),
	}, []way{inVariable, inFlag}},
	{"url", named, []string{"a", "s3://shop/a"}, []way{
		{env: "LOCK_URL=redis://app:secret@$ADDR/1?prefix=shop:&ttl=1m&fencing=counter"},
		{flags: "--url=redis://app:s%65cret@$ADDR"},
		{env: "LOCK_URL=file://$DIR/other", flags: "--url $URL"},
		{env: "LOCK_URL=", flags: "--url $URL/ --url $URL/"},
		{env: "LOCK_URL=' REDIS://$ADDR '"},
		{env: "LOCK_URL=file://$DIR/locks"},
	}},
	{"duration", `
		run --json --ttl $VALUE a -- $JOB
		run --wait $VALUE b -- $JOB
		run --min-hold $VALUE c -- $JOB
		run --max-hold $VALUE d -- $JOB
		run --skip-if-done $VALUE e -- $JOB
		run --once-per $VALUE --scheduled $PAST f -- $JOB
		status --once-per 1h --overdue $VALUE g
		run --json --url $URL?ttl=$VALUE h -- $JOB
		acquire --for $VALUE i
		acquire --for 1h --wait $VALUE j
		extend --for $VALUE $TICKET
		extend --for 1h --wait $VALUE $TICKET
		release --wait $VALUE $TICKET`,
		[]string{"+.5h30m", "0", "0s", "-1m", "090s", "120000000µs", "1d", "1d12h", "1.5d", "8760h", "60", "forever", ""}, []way{{}}},
	{"period", `
		TZ=Asia/Kolkata run --once-per $VALUE --scheduled $PAST a -- $JOB
		status --json --once-per $VALUE --overdue 1h a`,
		[]string{
			"CRON_TZ=Europe/Berlin */20 1-5,23 * jan-DEC WED,thu", "7d", "7m", "1s", "30 2 * * *", "@daily", "@every 1h", "TZ=UTC @weekly",
			"CRON_TZ=UTC 0 0 * * 7", "CRON_TZ=UTC 0 0 13 JUL 5", "CRON_TZ=UTC 0 0 ? * FRI-MON", " CRON_TZ=Etc/GMT+5  0\t3 * * * ",
		}, []way{{}}},
	{"time", `
		TZ=Asia/Kolkata run --once-per 1m --scheduled $VALUE a -- $JOB
		run --once-per 'CRON_TZ=Europe/Berlin 30 2 * * *' --scheduled $VALUE b -- $JOB`,
		[]string{"2024-03-31", "2024-03-31T02:30:00.5+05:30", "2024-10-27 02:30", "2024-10-27T02:30:00", "2024-10-27 02:30:00+00:00", "1711848600", "@1711848600"}, []way{{}}},
}

// apply returns the lines of a text with the URL added.
func (w way) apply(text string) (lines []string) {
	for line := range strings.Lines(strings.TrimSpace(text)) {
		if w.flags != "" {
			line = strings.Replace(line, " ", " "+w.flags+" ", 1)
		}
		lines = append(lines, strings.TrimSpace(w.env+" "+strings.TrimSpace(line)))
	}
	return lines
}

func writtenScripts() (scripts []script) {
	for _, name := range slices.Sorted(maps.Keys(uses)) {
		scripts = append(scripts, script{name: name, lines: way{}.apply(uses[name]), valid: true})
	}
	for _, c := range crosses {
		if *sample {
			c.values, c.ways = c.values[:2], c.ways[:1]
		}
		for i, value := range c.values {
			for j, w := range c.ways {
				scripts = append(scripts, script{name: fmt.Sprintf("%s-%d-%d", c.name, i, j), value: value, lines: w.apply(c.lines)})
			}
		}
	}
	return scripts
}
