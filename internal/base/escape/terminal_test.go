package escape

import "testing"

func TestEscape_OnlyControlCharacters(t *testing.T) {
	for text, want := range map[string]string{
		"größe ≈ 3 \\ \"a\" \ufffd": "größe ≈ 3 \\ \"a\" \ufffd",
		"\x1b[2J\r\a\x7f":           `\u001b[2J\u000d\u0007\u007f`,
		"\u009b\u202e\u2028\x9b":    `\u009b\u202e\u2028\x9b`,
	} {
		if got := TerminalText(text + "\t\n"); got != want+"\t\n" {
			t.Errorf("TerminalText(%q) = %q, want %q", text, got, want)
		}
		if got := TerminalLine(text + "\t\n"); got != want+`\u0009\u000a` {
			t.Errorf("TerminalLine(%q) = %q, want %q", text, got, want)
		}
	}
}
