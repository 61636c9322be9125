package escape

import "testing"

func FuzzDecode(f *testing.F) {
	for _, s := range []string{"", "sku:42", "a b", "100%", "Zürich", "\x00\xff", "%4"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		if got, ok := DecodePercent(Percent(s, "-_.:+/")); !ok || got != s {
			t.Errorf("%q came back as %q, %v", s, got, ok)
		}
		DecodePercent(s)
	})
}
