package format

import (
	"strings"
	"testing"
)

func TestTableFitsTheTerminal(t *testing.T) {
	rows := [][]string{{"NAME", "STATE", "OWNER"}, {strings.Repeat("n", 100), "held", "web-1:4711"}}
	for terminal, want := range map[int]int{0: 119, 40: 40, 10: 25} { // the last is too narrow
		widest := 0
		for text := range strings.Lines(Table(rows, terminal, 0, 2)) {
			widest = max(widest, len([]rune(text))-1)
		}
		if widest != want {
			t.Errorf("in %d columns the table has %d, want %d", terminal, widest, want)
		}
	}
}

func TestName_OddOrSecret_IsSafeToPrintAndPaste(t *testing.T) {
	for _, c := range []struct{ name, shown, word string }{
		{"cron:mail", "cron:mail", "cron:mail"},
		{"ann's job", "ann's job", `-- 'ann'\''s job'`},
		{"a\nb", `"a\nb"`, "NAME"},
		{"redis://app:XZQ@h", "redis://app:xxxxx@h", "NAME"},
	} {
		if shown, word := Name(c.name), ShellWord(c.name); shown != c.shown || word != c.word {
			t.Errorf("%q: got %s and %s, want %s and %s", c.name, shown, word, c.shown, c.word)
		}
	}
}

func TestOneLine_ListOfAttempts_HasEachOnce(t *testing.T) {
	const want = "failed to connect: a: refused; b: refused"
	if got := OneLine("failed to connect:\n\ta: refused\n\ta: refused\n\tb: refused\n"); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
