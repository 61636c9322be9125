package period

import (
	"regexp"
	"slices"
	"testing"
)

func TestParse_SchedulersDisagree_SaysWhatToWrite(t *testing.T) {
	t.Parallel()
	quoted := regexp.MustCompile(`'([^']+)'`)
	for text, want := range map[string][]string{
		"0 3 */2 * 1":                   {"0 3 */2 * 1&", "0 3 1-31/2 * 1"},
		"0 3 ?/2 * Monday":              {"0 3 ?/2 * Monday&", "0 3 1-31/2 * Monday"},
		"0 3 1-7 * */7":                 {"0 3 1-7 * */7&", "0 3 1-7 * 0-6/7"},
		"0 3 1-31 * */2":                {"0 3 1-31 * */2&", "0 3 1-31 * 0-6/2"},
		"0 3 1,* * 1":                   {"0 3 1,* * 1&", "0 3 1,1-31 * 1"},
		"TZ='Asia/Tokyo' 0 3 */2 * */2": {"CRON_TZ=Asia/Tokyo 0 3 */2 * */2&", "CRON_TZ=Asia/Tokyo 0 3 1-31/2 * 0-6/2"},
		"0 3 * * 1/2":                   {"0 3 * * 1-6/2", "0 3 * * 1-7/2"},
		"0 3 * * 2,THU/3":               {"0 3 * * 2,THU-6/3", "0 3 * * 2,THU-7/3"},
		"TZ=Europe/Berlin 0 0-23 * * *": {"CRON_TZ=Europe/Berlin 0 * * * *"},
		"TZ=Europe/Berlin 0 0/1 * * *":  {"CRON_TZ=Europe/Berlin 0 * * * *"},
		"TZ=Europe/Berlin ? 1-3 * * *":  {"CRON_TZ=Europe/Berlin * 1-3 * * *"},
	} {
		_, err := Parse(text, utcTime(t, "2026-01-01 00:00"))
		if err == nil {
			t.Errorf("%q was accepted", text)
			continue
		}
		var got []string
		for _, match := range quoted.FindAllStringSubmatch(err.Error(), -1) {
			got = append(got, periodOf(t, match[1]).String())
		}
		if !slices.Equal(got, want) {
			t.Errorf("%q: got %v, want it to suggest %q", text, err, want)
		}
	}
}

func TestParse_SchedulersAgree_IsAccepted(t *testing.T) {
	t.Parallel()
	at := utcTime(t, "2026-02-10 12:00")       // a Tuesday
	for text, want := range map[string]string{ // the scheduled days before and after
		"0 0 */2 * *":                     "02-09 02-11",
		"0 0 */2 * ?":                     "02-09 02-11",
		"0 0 */1 * 1":                     "02-09 02-16",
		"0 0 ? * 1":                       "02-09 02-16",
		"0 0 * * */3":                     "02-08 02-11",
		"0 0 1-31 * 1":                    "02-10 02-11",
		"0 0 1-31/2 * 4":                  "02-09 02-11",
		"0 0 5/10 * *":                    "02-05 02-15",
		"0 0 * * 2/2":                     "02-10 02-12",
		"0 0 * * 7":                       "02-08 02-15",
		"0 0 1-7 * mon&":                  "02-02 03-02",
		"0 0-23 1 * *":                    "02-01 03-01",
		"TZ=Asia/Kolkata 0-59 12 1 * *":   "02-01 03-01",
		"TZ=Europe/Berlin 0 2,14 1 * *":   "02-01 03-01",
		"TZ=Europe/Berlin * 2-23 1 * *":   "02-01 03-01",
		"TZ=Europe/Berlin 0 2 1 * sunday": "02-08 02-15",
	} {
		p := periodOf(t, text)
		if got := p.Latest(at).Format("01-02 ") + p.Next(at).Format("01-02"); got != want {
			t.Errorf("%q: got %s, want %s", text, got, want)
		}
	}
}
