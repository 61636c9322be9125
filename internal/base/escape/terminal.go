package escape

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"
)

// TerminalText escapes the bytes that are not UTF-8, and the characters that control a terminal or the
// direction of text, except newline and tab. JSON keeps its meaning, since the escapes are JSON's.
func TerminalText(s string) string { return forTerminal(s, "\n\t") }

// TerminalLine is Text that escapes newline and tab too.
func TerminalLine(s string) string { return forTerminal(s, "") }

func forTerminal(s, keep string) string {
	var b strings.Builder
	b.Grow(len(s))
	for len(s) > 0 {
		r, size := utf8.DecodeRuneInString(s)
		isControl := unicode.IsControl(r) || r > unicode.MaxLatin1 && unicode.In(r, unicode.Bidi_Control, unicode.Zl, unicode.Zp)
		switch {
		case r == utf8.RuneError && size == 1:
			fmt.Fprintf(&b, `\x%02x`, s[0])
		case isControl && !strings.ContainsRune(keep, r):
			fmt.Fprintf(&b, `\u%04x`, r)
		default:
			b.WriteString(s[:size])
		}
		s = s[size:]
	}
	return b.String()
}
