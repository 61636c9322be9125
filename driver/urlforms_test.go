package driver

import (
	"errors"
	"slices"
	"strings"
	"testing"
)

func TestURLAsPeopleSaveIt(t *testing.T) {
	const url = "mysql://u:p@h:1/d?a=b"
	for _, typed := range []string{
		url + "\n", url + "\r\n", "\uFEFF" + url, " \t" + url + "\u00A0", `"` + url + `"`, "\uFEFF'" + url + "'\r\n",
		"mysql://u:p@tcp(h:1)/d?a=b", url + "&", url + "&&a=b", url + "&amp;a=b",
	} {
		u := mustParse(t, typed)
		if got := u.Str("a", ""); got != "b" || u.String() != "mysql://u:xxxxx@h:1/d?a=b" {
			t.Errorf("%q is read as %v", typed, u)
		}
	}
}

func TestURLSocket(t *testing.T) {
	for url, want := range map[string]string{
		"x://u:p@unix(/run/a.sock)/d": "/run/a.sock",
		"x://%2Frun%2Fpg/d":           "/run/pg",
		"x://u@%2frun:5433/d":         "/run:5433",
	} {
		u := mustParse(t, url)
		if err := u.Check(); !errors.Is(err, ErrInvalid) {
			t.Errorf("%s: an Opener that ignores the socket passes Check: %v", url, err)
		}
		if got := u.Socket(); got != want || u.Hosts != nil || u.Path != "d" || u.Check() != nil {
			t.Errorf("%s: socket %q, URL %v, Check %v", url, got, u, u.Check())
		}
	}
}

func TestURLUnread(t *testing.T) {
	u := mustParse(t, "x://u@/d?host=/run&b=2&a=3")
	u.Str("b", "")
	if got := u.Unread(); !slices.Equal(got, []string{"host", "a"}) {
		t.Errorf("got %q", got)
	}
}

func TestFormsOfOtherClients(t *testing.T) {
	if got := mustParse(t, "x://h?addr=a:1&addr=b:2").Str("addr", ""); got != "a:1,b:2" {
		t.Errorf("repeated addr: %q", got)
	}
	for scheme, want := range map[string]string{"postgresql+asyncpg": "postgresql", "postgresql+other": "postgresql+other"} {
		if got := withoutClientName(scheme); got != want {
			t.Errorf("%s: got %s", scheme, got)
		}
	}
}

func TestOtherConnectionStringsGetTheirSpelling(t *testing.T) {
	for typed, want := range map[string]string{
		"jdbc:postgresql://h/d?password=S3CR3T":        `remove "jdbc:"`,
		"host=h password=S3CR3T dbname=d":              "postgres://user",
		"u:S3CR3T@tcp(h:3306)/d":                       "mysql://user",
		"${LOCK_URL}":                                  "unexpanded",
		"LOCK_URL=redis://:S3CR3T@h":                   "NAME=",
		`"redis://:S3CR3T@h`:                           "quotes",
		"/var/lib/locks":                               "file:///",
		"redis://" + strings.Repeat("S3CR3T", 100_000): "maximum",
	} {
		_, err := ParseURL(typed)
		if !errors.Is(err, ErrInvalid) || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "S3CR3T") {
			t.Errorf("%.50s: %v; want %q and no secret", typed, err, want)
		}
	}
}

func TestSchemeAdvice(t *testing.T) {
	for scheme, want := range map[string]string{
		"http":             "etcd://",
		"https":            "etcds://",
		"redsi":            "did you mean redis://",
		"postgresql+other": "did you mean postgresql://",
		"zk":               `import _ "github.com/interlock-go/lock/zookeeper"`,
		"cassandra":        "have postgres, postgresql, redis",
	} {
		got := schemeAdvice(scheme, []string{"postgres", "postgresql", "redis"})
		if !strings.Contains(got, want) || strings.Contains(got, "import") != strings.Contains(want, "import") {
			t.Errorf("%s: %q, want %q", scheme, got, want)
		}
	}
}
