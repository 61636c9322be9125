package period

import (
	"strings"
	"testing"
)

func TestPeriod_OtherCronSpellings_Work(t *testing.T) {
	t.Parallel()
	at := utcTime(t, "2026-02-10 12:00")       // a Tuesday
	for text, want := range map[string]string{ // the scheduled days before and after
		"0 0 L * *":               "01-31 02-28",
		"0 0 5,l * ?":             "02-05 02-28",
		"0 0 L-2 * *":             "01-29 02-26",
		"0 0 LW * *":              "01-30 02-27",
		"0 0 15W * *":             "01-15 02-16",
		"0 0 ? * Friday#2":        "01-09 02-13",
		"0 0 * * 7#1":             "02-01 03-01",
		"0 0 * * fri#L":           "01-30 02-27",
		"0 0 * * 5L":              "01-30 02-27",
		"0 0 * * FRIL":            "01-30 02-27",
		"0 0 * * Sunday":          "02-08 02-15",
		"0 0 * * thurs-SUNDAY":    "02-08 02-12",
		"0 0 1 April,jul,Sept *":  "09-01 04-01",
		"TZ=Asia/Tokyo 0 9 L * *": "01-31 02-28",
		"@Monthly":                "02-01 03-01",
	} {
		p := periodOf(t, text)
		if got := p.Latest(at).Format("01-02 ") + p.Next(at).Format("01-02"); got != want {
			t.Errorf("%q: got %s, want %s", text, got, want)
		}
	}
}

func TestPeriod_WrongCron_SaysWhatToWrite(t *testing.T) {
	t.Parallel()
	long := strings.Repeat("1,", 300) + "1 "
	for says, texts := range map[string][]string{
		"the minute field":   {"60 * * * *", "*/0 * * * *", "L * * * *", "1-2-3 * * * *", "-1 * * * *", "99999999999999999999 * * * *"},
		"the hour field":     {"0 24 * * *", "0 2am * * *", "0 H * * *"},
		"the day field":      {"0 0 0 * *", "0 0 W * *", "0 0 32W * *", "0 0 5L * *", "0 0 mon * *", "0 0 1& * 1"},
		"the month field":    {"0 0 1 13 *", "0 0 1 Sunday *", "0 0 1 junk *"},
		"the weekday field":  {"0 0 * * L", "0 0 * * 5#6", "0 0 * * Mon..Fri", "0 0 * * month", "0 0 * * #"},
		"write the earliest": {"H * * * *", "H(0-29)/10 * * * *", "0~30 * * * *", "0 ~ * * *"},
		"leave out seconds":  {"0 0 3 * * ?", "0 0 3 ? * 2 2027", "0 3 * * * root backup"},
		"write @daily":       {"daily", "TZ=UTC Daily", "TZ=UTC 1d"},
		"'0 0 * * mon'":      {"weekly"},
		"'0 0 1 */3 *'":      {"quarterly", "@quarterly"},
		"'30 2 * * mon'":     {"02:30", "Mon *-*-* 02:30:00", "*:0/15"},
		"nothing after it":   {"@daily backup", "@"},
		"matches no date":    {"0 0 31W 2 *"},
		"too long":           {long + long + "* * *"},
	} {
		for _, text := range texts {
			if err := new(Period).Set(text); err == nil || !strings.Contains(err.Error(), says) {
				t.Errorf("%q: got %v, want an error with %q", text, err, says)
			}
		}
	}
}
