package main

import (
	"strings"
	"testing"
	"time"
)

func TestJudgeTokens_EachStep_GivesItsAdvice(t *testing.T) {
	const day = 864e8
	clock, counter, based := tokenSample{token: 1798e12}, tokenSample{token: 7}, tokenSample{19e14 + 7, 19e14}
	for name, c := range map[string]struct {
		m       moveTokens
		base    int64
		problem bool
		says    string
	}{
		"no base yet":            {moveTokens{first: clock, second: counter}, 19e14, true, "missing"},
		"a day later":            {moveTokens{first: tokenSample{token: clock.token + day}, second: counter}, 19e14, true, "missing"},
		"the advised base":       {moveTokens{first: clock, second: based}, 0, false, "suffices"},
		"a year later":           {moveTokens{first: tokenSample{token: clock.token + 365*day}, second: based}, 0, false, "suffices"},
		"a small base":           {moveTokens{first: clock, second: tokenSample{1007, 1000}}, 19e14, true, "too small"},
		"a base for one day":     {moveTokens{first: clock, second: tokenSample{clock.token + day, clock.token + day - 7}}, 19e14, true, "safely"},
		"step 2":                 {moveTokens{first: based, second: clock}, 21e14, false, "first URL is the new store, its token_base suffices"},
		"step 2, by flags":       {moveTokens{first: based, second: clock, oldFirst: true, switchedToFirst: true}, 21e14, false, "move back"},
		"step 1 without base":    {moveTokens{first: clock, second: counter, oldFirst: true, switchedToFirst: true}, 19e14, true, "missing"},
		"step 2 rolled back":     {moveTokens{first: clock, second: based, switched: time.Now()}, 0, false, "cannot be used alone"},
		"the next move":          {moveTokens{first: based, second: clock, oldFirst: true}, 21e14, true, "missing"},
		"the last move's base":   {moveTokens{first: tokenSample{39e14, 21e14}, second: based, oldFirst: true}, 41e14, true, "too small"},
		"to higher tokens":       {moveTokens{first: counter, second: clock}, 2e14, false, "high enough"},
		"exchanged without base": {moveTokens{first: counter, second: clock, switched: time.Now()}, 0, true, "token_base=1900000000000000 in it, and go back"},
		"two clocks":             {moveTokens{first: clock, second: tokenSample{token: clock.token - 5}}, 19e14, true, "safely"},
	} {
		c.m.newBase = baseAbove(c.m.first.token)
		if f := c.m.judge(); f.TokenBase != c.base || f.Note == c.problem || !strings.Contains(f.What+f.Mend, c.says) {
			t.Errorf("%s: got %+v, want %+v", name, f, c)
		}
	}
}
