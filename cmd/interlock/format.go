package main

import (
	"bytes"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/interlock-go/lock/internal/jobrun"
)

// table aligns rows in columns. If they are wider than the terminal, it shortens the
// columns in cuts.
func table(rows [][]string, terminal int, cuts ...int) string {
	widths := make([]int, len(rows[0]))
	total := 2 * (len(widths) - 1)
	for i := range widths {
		for _, row := range rows {
			widths[i] = max(widths[i], utf8.RuneCountInString(row[i]))
		}
		total += widths[i]
	}
	for ; terminal > 0 && total > terminal; total-- {
		widest := slices.MaxFunc(cuts, func(a, b int) int { return widths[a] - widths[b] })
		if widths[widest] <= 8 {
			break
		}
		widths[widest]--
	}
	text := make([]byte, 0, (total+3)*len(rows))
	for _, row := range rows {
		for i, cell := range row {
			n := utf8.RuneCountInString(cell)
			if n > widths[i] {
				cell, n = string([]rune(cell)[:widths[i]-1])+"…", widths[i]
			}
			text = append(text, cell...)
			for range widths[i] + 2 - n {
				text = append(text, ' ')
			}
		}
		text = append(bytes.TrimRight(text, " "), '\n')
	}
	return string(text)
}

// plainText quotes a text that would garble a terminal, and hides a URL's password.
func plainText(s string) string {
	s = withoutPassword(s)
	for _, r := range s {
		if !strconv.IsPrint(r) || r == '"' || r == '\\' || r == utf8.RuneError {
			return strconv.Quote(s)
		}
	}
	return s
}

// short formats a duration for people, with at most two units.
func short(d time.Duration) string {
	switch d = max(d, 0); {
	case d < 10*time.Second:
		return d.Round(100 * time.Millisecond).String()
	case d < time.Minute:
		return d.Round(time.Second).String()
	case d < time.Hour:
		return fmt.Sprintf("%dm%02ds", int(d.Minutes()), int(d.Seconds())%60)
	case d < 48*time.Hour:
		return fmt.Sprintf("%dh%02dm", int(d.Hours()), int(d.Minutes())%60)
	}
	return fmt.Sprintf("%dd%02dh", int(d.Hours())/24, int(d.Hours())%24)
}

// describePeriod names a period by its scheduled time, and says how long ago that was.
func describePeriod(scheduled, now time.Time) string {
	text := "the period of " + jobrun.Format(scheduled)
	if scheduled.After(now) {
		return text + " (in " + short(scheduled.Sub(now)) + ")"
	}
	return text + " (" + short(now.Sub(scheduled)) + " ago)"
}

var unquotedWord = regexp.MustCompile(`^[\w.:/@+,][\w.:/@+,=-]*$`)

// shellWord returns a name as the last argument of a command that the user can paste, or
// "NAME" if the name cannot be shown as it is.
func shellWord(name string) string {
	switch {
	case plainText(name) != name:
		return "NAME"
	case unquotedWord.MatchString(name):
		return name
	}
	return "-- '" + strings.ReplaceAll(name, "'", `'\''`) + "'"
}
