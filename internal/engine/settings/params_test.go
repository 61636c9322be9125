package settings

import (
	"os"
	"reflect"
	"strings"
	"testing"

	"github.com/interlock-go/lock/driver"
)

// If Value returned the wrong field, a move would accept two URLs that disagree.
func TestParams_Value_ChangesOnlyWithItsParameter(t *testing.T) {
	for _, given := range Params {
		s := settingsWith(t, given.Name)
		for _, p := range Params {
			if p.PerStore {
				continue
			}
			if p.Value == nil {
				t.Fatalf("%s needs Value or PerStore", p.Name)
			}
			if changed := p.Value(&s.Lock) != p.Value(new(Lock)); changed != (p.Name == given.Name) {
				t.Errorf("a URL with %s changes the Value of %s: %t", given.Name, p.Name, changed)
			}
		}
	}
}

// settingsWith returns the settings of a URL in which the parameter differs from its default.
func settingsWith(t *testing.T, name string) (s Locker) {
	t.Helper()
	for _, value := range []string{"7s", "7", "false", "true"} {
		u, err := driver.ParseURL("memory://?" + name + "=" + value)
		if err != nil {
			t.Fatal(err)
		}
		option, err := ReadParams(u)
		valid := err == nil && option(&s) == nil
		if valid && !reflect.ValueOf(s).IsZero() {
			return s
		}
	}
	t.Fatalf("no sample value of %s changes a setting", name)
	return s
}

func TestParams_AreDocumented(t *testing.T) {
	page, err := os.ReadFile("../../../docs/start.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range ParamNames() {
		if !strings.Contains(string(page), "`"+name) {
			t.Errorf("docs/start.md lacks the parameter %s", name)
		}
	}
}
