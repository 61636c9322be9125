package checkup

import (
	"fmt"
	"strings"
	"testing"

	"github.com/interlock-go/lock/driver"
)

// meaning returns all that a store could read from the URL.
func meaning(t *testing.T, text string) string {
	t.Helper()
	u, err := driver.ParseURL(text)
	if err != nil {
		t.Fatal(err)
	}
	parts := []string{u.Path}
	for _, name := range u.Unread() {
		parts = append(parts, name, u.Str(name, ""))
	}
	return fmt.Sprintf("%q", parts)
}

func TestURL_Mistake_NamesTheSpellingThatKeepsItsMeaning(t *testing.T) {
	for _, c := range []struct{ url, typed, advised string }{
		{"redis://h?prefix=${STAGE}", "${STAGE}", "%24%7BSTAGE%7D"},
		{"etcd://h/shop/${stage}", "${stage}", "%24%7Bstage%7D"},
		{"redis://h?prefix=${STAGE:-hunter2}", "$", `"%24"`},
		{"redis://h?prefix=${file:/run/stage}", "$", `"%24"`},
		{"redis://h?prefix=$(STAGE)", "$(STAGE)", "%24(STAGE)"},
		{"redis://h?prefix=$STAGE", "$", `"%24"`},
		{"etcd://h/shop-$hunter2", "$", `"%24"`},
		{"postgres://h/db?prefix=$username", "$", `"%24"`},
		{"redis://h?owner=${HOSTNAME}", "$", `"%24"`},
		{"redis://h?prefix=shop?ttl=15s", "?ttl=", "%3Fttl="},
		{"redis://h?owner=me?prefix=shop", "?prefix=", "%3Fprefix="},
		{"redis://h?ttl=5s&prefix=shop?fencing=counter", "?fencing=", "%3Ffencing="},
		{"redis://:hunter2@h?prefix=shop?password=hunter2", "?password=", "%3Fpassword="},
		{"postgres://h/db?prefix=shop;ttl=15s", ";ttl=", "%3Bttl="},
		{"zk://h/shop&ttl=15s", "&ttl=", "%26ttl="},
	} {
		found := URL(c.url)
		if len(found) != 1 || !strings.Contains(found[0].Mend, c.advised) || strings.Contains(fmt.Sprint(found), "hunter2") {
			t.Errorf("%s: got %v, want the advice %s", c.url, found, c.advised)
		}
		kept := strings.Replace(c.url, c.typed, strings.Trim(c.advised, `"`), 1)
		if found := URL(kept); len(found) > 0 || meaning(t, kept) != meaning(t, c.url) {
			t.Errorf("%s means %s, with %v", kept, meaning(t, kept), found)
		}
	}
}

func TestURL_Ordinary_HasNoFinding(t *testing.T) {
	for _, url := range []string{
		"redis://:a$(b)&ttl=1@h/0?prefix=app:{x}$&amp;ttl=5s",
		"redis://h?prefix=what?&owner=a?b=c",
		"redis://h?password=a${b}?ttl=1",
		"redis://h?owner=https://ci/job?user=1",
		"postgres://h/db?search_path=$user,public",
		"mongodb://h/db?authSource=$external",
		"file:///srv/R&D",
		"redis://:a$bc@h?prefix=US$5&sentinel_password=a$bc",
	} {
		if found := URL(url); len(found) > 0 {
			t.Errorf("%s: %v", url, found)
		}
	}
}

func TestURL_ShellVariable_IsWarningButNoProblem(t *testing.T) {
	found := URL("redis://h?prefix=$STAGE")
	if len(found) != 1 || !found[0].Note || IsNote(Warnings(found)[0]) {
		t.Errorf("got %+v, logged as %q", found, Warnings(found))
	}
}
