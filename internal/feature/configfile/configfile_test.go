package configfile

import (
	"errors"
	"math/rand/v2"
	"reflect"
	"regexp"
	"strings"
	"testing"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
)

func envOf(values map[string]string) Env {
	return func(name string) (string, error) { return values[name], nil }
}

func TestFieldsOf_HasEveryField(t *testing.T) {
	var e Entry
	for field, value := range reflect.ValueOf(&e).Elem().Fields() {
		key := strings.ToLower(regexp.MustCompile(`([a-z])([A-Z])`).ReplaceAllString(field.Name, "${1}_$2"))
		if fieldsOf(&e)[key] != value.Addr().Interface() {
			t.Errorf("the key %s does not set %s", key, field.Name)
		}
	}
}

func TestExpand(t *testing.T) {
	env := envOf(map[string]string{
		"V": "a@ +", "HOSTS": "a:1,[::1]:2", "URL": "redis://:p%40@h/0", "QUERY": "redis://h?ttl=5s",
		"PARAMS": "a=1&b=2", "DIR": "/run/a", "AGAIN": "${V}",
	})
	const v = "a%40%20%2B"
	for _, c := range [][2]string{
		{"${URL}", "redis://:p%40@h/0"},
		{"${URL}?prefix=${V}", "redis://:p%40@h/0?prefix=" + v},
		{"${URL}&prefix=a", "redis://:p%40@h/0?prefix=a"},
		{"${QUERY}?prefix=${V}", "redis://h?ttl=5s&prefix=" + v},
		{"${NO:-etcd}://${V}:${V}@${HOSTS}", "etcd://" + v + ":" + v + "@a:1,[::1]:2"},
		{"redis://h?c=${V}-${V}&${PARAMS}", "redis://h?c=" + v + "-" + v + "&a=1&b=2"},
		{"redis://:a=b@h?${PARAMS}", "redis://:a=b@h?a=1&b=2"},
		{"mysql://u:${V}@unix(${DIR})/db", "mysql://u:" + v + "@unix(/run/a)/db"},
		{"file://${DIR}/b", "file:///run/a/b"},
		{"redis://:${NO:-:@?/}@${NO:-h:1/0}", "redis://:%3A%40%3F%2F@h:1/0"},
		{"${NO:-redis://:${V}@h?a=b}", "redis://:" + v + "@h?a=b"},
		{"${DIR:-${NO}}", "/run/a"},
		{"${NO:-{a}}", "{a}"},
		{"redis://h?prefix=$${V}", "redis://h?prefix=%24{V}"},
		{"${AGAIN} $V $$ $${V} $", "${V} $V $$ ${V} $"},
	} {
		if got, err := (source{env: env}).expand(c[0]); got != c[1] || err != nil {
			t.Errorf("%s: got %s, %v; want %s", c[0], got, err, c[1])
		}
	}
}

func FuzzExpand_AnyPassword(f *testing.F) {
	random := rand.NewChaCha8([32]byte{})
	for n := range 100 {
		password := make([]byte, n+1)
		_, _ = random.Read(password) // never fails
		f.Add(string(password))
	}
	f.Add(" ")
	f.Add("${P}%40&amp;?ssl=\n")
	f.Fuzz(func(t *testing.T, password string) {
		if password == "" || len(password) > 4096 {
			return
		}
		for _, address := range []string{"h", "a:1,[::1]:2/db", "tcp(h:1)/db", "unix(/run/s)/db", "%2Frun%2Fs", "/run/s"} {
			text, err := source{env: envOf(map[string]string{"P": password, "A": address})}.expand("s://${P}:${P}@${A}?password=${P}&b=c")
			if err != nil {
				t.Fatal(err)
			}
			u, err := driver.ParseURL(text)
			if err != nil {
				t.Fatal(err)
			}
			if got, _ := u.Password(); got != password || u.User != password || u.Secret("password") != password || u.Str("b", "") != "c" {
				t.Errorf("%q became %s", password, text)
			}
		}
	})
}

func TestParse_MisplacedPassword_ErrorShowsNoCharacter(t *testing.T) {
	const telltale = "QZJé^`~" // no advice has these
	characters := append(strings.Split(telltale+telltale+"!*&%@|>#?-:,[]{}<'\"\\ \t\x01", ""), "\xe9", `\x`, `\u`, "!!")
	const entry = "lockers:\n  a:\n    url: m\n"
	places := []string{
		"PW", "%PW\n---\n" + entry, "%TAG PW\n---\n" + entry, entry + "PW", entry + "... PW", entry + "PW: b", entry + "  PW:",
		entry + "    PW", entry + "    PW: b", entry + "    PW: b\n    PW: b", entry + "    <<: PW", entry + "    ttls: [PW]",
		entry + "    slots: PW", entry + `    slots: "PW"`, entry + "    slots: 'PW'", entry + "    slots: !PW", entry + "    slots: !!int PW",
		entry + "    slots: *PW", entry + "    slots: &PW", entry + "    slots: |PW", entry + "    slots: >PW",
		"lockers: {a: {url: redis://:PW@h}}", `{"lockers": {"a": {"PW": 1}}}`,
	}
	ownNumbers := regexp.MustCompile(`line \d+|UTF-8|30s, 5m or 24h`)
	random := rand.New(rand.NewPCG(1, 2))
	for range 500 {
		var password strings.Builder
		for range 1 + random.IntN(6) {
			password.WriteString(characters[random.IntN(len(characters))])
		}
		for _, place := range places {
			text := strings.ReplaceAll(place, "PW", password.String())
			file, err := parse("f", []byte(text))
			if err == nil {
				_, err = file.Entry(file.Names[0], envOf(nil))
			}
			if err == nil {
				continue
			}
			shown := strings.ContainsAny(ownNumbers.ReplaceAllString(err.Error(), ""), telltale+"0123456789") // also as a character's code
			if shown || strings.Contains(err.Error(), "invalid YAML") {
				t.Fatalf("%q: got %v, want a cause, and nothing of the password", text, err)
			}
		}
	}
}

func FuzzParse_ShowsNoVariable(f *testing.F) {
	f.Add("x-a: &a {url: 'r://:${P}@h'}\nlockers:\n  a:\n    <<: *a\n    slots: ${P}\n    ttls: ['${N:-${P}}']\n")
	f.Add(`{"lockers": {"a": {"url": null, "fencing": "${P}", "purpose": "${P}", "ttls": [1, {}]}}}`)
	const secret = "hunter2"
	f.Fuzz(func(t *testing.T, text string) {
		file, err := parse("f", []byte(text))
		if err == nil {
			_, err = file.Entry(file.Names[0], envOf(map[string]string{"P": secret}))
		}
		if err != nil && (!errors.Is(err, lock.ErrInvalid) || strings.Contains(err.Error(), secret) && !strings.Contains(text, secret)) {
			t.Error(err)
		}
	})
}
