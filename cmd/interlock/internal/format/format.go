// Package format writes names, durations and tables for people.
//
// A lock's name or owner may contain any byte, or a password, so it is printed through [Name]
// or [ShellWord].
package format

import (
	"bytes"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"golang.org/x/term"

	"github.com/interlock-go/lock/cmd/interlock/internal/redact"
)

// Table aligns rows in columns. If they are wider than the terminal, it shortens the
// columns in cuts.
func Table(rows [][]string, terminal int, cuts ...int) string {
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

// Name quotes a name or label that would garble a terminal, and hides a URL's password.
func Name(s string) string {
	s = redact.Name(s)
	if !IsPrintable(s) || strings.ContainsAny(s, `"\`) {
		return strconv.Quote(s)
	}
	return s
}

// Duration formats a duration for people, with at most two units.
func Duration(d time.Duration) string {
	d = max(d, 0)
	switch {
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

var unquotedWord = regexp.MustCompile(`^[\w.:/@+,][\w.:/@+,=-]*$`)

// ShellWord returns a name as the last argument of a command that the user can paste, or
// "NAME" if the name cannot be shown as it is.
func ShellWord(name string) string {
	switch {
	case redact.Name(name) != name, !IsPrintable(name):
		return "NAME"
	case unquotedWord.MatchString(name):
		return name
	}
	return "-- " + Quote(name)
}

// Quote returns arg as one word of a POSIX shell.
func Quote(arg string) string {
	if arg == "--" || unquotedWord.MatchString(strings.TrimLeft(arg, "-")) {
		return arg
	}
	return "'" + strings.ReplaceAll(arg, "'", `'\''`) + "'"
}

// IsPrintable reports whether a terminal shows s as it is, on one line.
func IsPrintable(s string) bool {
	return !strings.ContainsFunc(s, func(r rune) bool { return !strconv.IsPrint(r) || r == utf8.RuneError })
}

// IsTerminal reports whether f is a terminal.
func IsTerminal(f *os.File) bool { return term.IsTerminal(int(f.Fd())) }

// Columns returns the width of the terminal f, or 0 if f is not a terminal.
func Columns(f *os.File) int {
	if !IsTerminal(f) {
		return 0
	}
	if width, _, err := term.GetSize(int(f.Fd())); err == nil && width > 0 {
		return width
	}
	return 80
}

// OneLine joins the lines of a message, without those that repeat the one before.
func OneLine(text string) string {
	var lines []string
	for line := range strings.Lines(text) {
		if line = strings.TrimSpace(line); line != "" {
			lines = append(lines, line)
		}
	}
	return strings.NewReplacer(":\n", ": ", "\n", "; ").Replace(strings.Join(slices.Compact(lines), "\n"))
}
