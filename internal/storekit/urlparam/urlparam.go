// Package urlparam reads the URL parameters of other clients by a table of rules.
//
//   - A parameter with one meaning is another spelling of a setting. Spellings must agree.
//   - A parameter is ignored only if it affects neither security nor who shares a lock.
//   - Any other is refused, with what to write instead.
//
// A list of names is separated by white space. Names match whatever their case, '_', '-' and
// '.', and one that ends in '*' matches any ending. Errors never repeat a value.
package urlparam

import (
	"cmp"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/textparse"
)

// Rule says what becomes of some parameters.
type Rule struct {
	names   string
	setting string            // "" if they set nothing
	values  map[string]string // those allowed, with what each stands for; nil allows any
	remedy  string            // for another value
	secret  bool
	number  bool
}

// Alias makes names other spellings of a setting.
func Alias(setting, names string) Rule {
	return Rule{setting: setting, names: setting + " " + names}
}

// Secret is Alias for a value that must not be printed. Its names may differ only in case,
// because the command finds secrets by their names.
func Secret(setting, names string) Rule {
	r := Alias(setting, names)
	r.secret = true
	return r
}

// Switch is Alias for a setting that is true or false.
func Switch(setting, names string) Rule {
	return Translate(setting, setting+" "+names, "true=true false=false")
}

// Opposite is for names that are true when a setting is false.
func Opposite(setting, names string) Rule {
	return Translate(setting, names, "true=false false=true")
}

// Translate is for names with values of their own. pairs has theirs, in lower case, and the
// setting's, as in "none=true required=false". true and false stand for all their spellings.
func Translate(setting, names, pairs string) Rule {
	r := Rule{setting: setting, names: names, values: make(map[string]string)}
	for pair := range strings.FieldsSeq(pairs) {
		theirs, ours, _ := strings.Cut(pair, "=")
		r.values[theirs] = ours
	}
	return r
}

// Otherwise sets what the error advises for a value that the rule does not have.
func (r Rule) Otherwise(remedy string) Rule {
	r.remedy = remedy
	return r
}

// Ignore accepts names with any value.
func Ignore(names string) Rule { return Rule{names: names} }

// IgnoreNumber accepts names with a number, which may have a unit of time.
func IgnoreNumber(names string) Rule { return Rule{names: names, number: true} }

// Refuse makes names a mistake.
func Refuse(names, remedy string) Rule { return RefuseUnless(names, "", remedy) }

// RefuseUnless accepts names only with one of values, which ask for what the store does anyway.
func RefuseUnless(names, values, remedy string) Rule {
	return Translate("", names, values).Otherwise(remedy)
}

var separators = strings.NewReplacer("_", "", "-", "", ".", "")

func (r Rule) matches(name string) bool {
	name, names := strings.ToLower(name), strings.ToLower(r.names)
	if !r.secret {
		name, names = separators.Replace(name), separators.Replace(names)
	}
	return slices.ContainsFunc(strings.Fields(names), func(pattern string) bool {
		start, wildcard := strings.CutSuffix(pattern, "*")
		return name == pattern || wildcard && strings.HasPrefix(name, start)
	})
}

var numberWithUnit = regexp.MustCompile(`^-?\d+(\.\d+)? ?(us|ms|s|min|h|d)?$`)

// read returns a parameter's value as the setting spells it.
func (r Rule) read(u *driver.URL, name string) string {
	if r.secret {
		return u.Secret(name)
	}
	if r.remedy != "" && len(r.values) == 0 { // left unread, its value is never printed
		u.Mistake("parameter %q is not supported: %s", name, r.remedy)
		return ""
	}
	value := u.Str(name, "")
	if r.number && !numberWithUnit.MatchString(value) {
		u.Mistake("parameter %q must be a number", name)
	}
	if r.values == nil {
		return value
	}
	if on, ok := textparse.Bool(value); ok {
		value = strconv.FormatBool(on)
	}
	ours, ok := r.values[strings.ToLower(value)]
	switch {
	case ok:
	case r.remedy != "":
		u.Mistake("parameter %q is not supported with this value: %s", name, r.remedy)
	default:
		allowed := strings.Join(slices.Sorted(maps.Keys(r.values)), ", ")
		u.Mistake("parameter %q must be one of: %s", name, strings.TrimPrefix(allowed, ", "))
	}
	return ours
}

// Table is a list of rules. The first that has a name applies.
type Table []Rule

// Read applies the table to the parameters that were not read yet, and records mistakes in u.
// It leaves other parameters for u.Check. The caller must apply every setting of the table.
func (t Table) Read(u *driver.URL) Settings {
	s := Settings{names: make(map[string]string), values: make(map[string]string)}
	for _, name := range u.Unread() {
		i := slices.IndexFunc(t, func(r Rule) bool { return r.matches(name) })
		if i < 0 {
			continue
		}
		setting, value := t[i].setting, t[i].read(u, name)
		switch {
		case setting == "":
		case !s.Has(setting):
			s.names[setting], s.values[setting] = name, value
		case s.Value(setting) != value:
			u.Mistake("parameter %q conflicts with %q: give only one", name, s.Name(setting))
		}
	}
	return s
}

// Settings are what a Table found in a URL.
type Settings struct{ names, values map[string]string }

// Has reports whether the URL has the setting, in any spelling.
func (s Settings) Has(setting string) bool { return s.names[setting] != "" }

// Name returns the URL's spelling of a setting, or else the setting's own.
func (s Settings) Name(setting string) string { return cmp.Or(s.names[setting], setting) }

// Value returns a setting, or "".
func (s Settings) Value(setting string) string { return s.values[setting] }

// On reports whether the URL sets a switch to true.
func (s Settings) On(setting string) bool { return s.Value(setting) == "true" }

// Off reports whether the URL sets a switch to false.
func (s Settings) Off(setting string) bool { return s.Value(setting) == "false" }
