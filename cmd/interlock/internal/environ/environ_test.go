package environ

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/locktest"
)

func TestStrayParameter_KnowsTheDocumentedOnes(t *testing.T) {
	pages, err := filepath.Glob("../../../../docs/backends/*.md")
	if err != nil || len(pages) == 0 {
		t.Fatalf("no pages: %v", err)
	}
	tables, names := regexp.MustCompile(`(?mi)^\| parameters? \|.*\n(\|.*\n)+`), regexp.MustCompile("`(\\w+)[=`]")
	for _, page := range append(pages, "../../../../docs/start.md") {
		text, err := os.ReadFile(page)
		if err != nil {
			t.Fatal(err)
		}
		for row := range strings.Lines(strings.Join(tables.FindAllString(string(text), -1), "")) {
			for _, m := range names.FindAllStringSubmatch(strings.Split(row, "|")[1], -1) {
				if StrayParameter([]string{m[1] + "=x"}) == "" {
					t.Errorf("urltypo.IsParameter lacks %s of %s", m[1], page)
				}
			}
		}
	}
	if name := StrayParameter([]string{"USER=x", "http_proxy=x", "container=x", "npm_config_prefix=x", "npm_config_fetch_timeout=1"}); name != "" {
		t.Errorf("%s is taken for a parameter", name)
	}
}

func TestForCommand_Passwords_ReadableOnlyUntilCleanup(t *testing.T) {
	s := Stores{URL: "redis://:XZQ@127.0.0.1:1", Second: "redis://:XZQ@127.0.0.1:2"}
	t.Setenv("LOCK_URL", s.URL)
	h, err := locktest.New(t).Acquire(expect.Context(t), "n")
	expect.OK(t, err)
	defer h.Release(expect.Context(t))
	env, cleanup := ForCommand(h, s)
	for _, v := range env {
		name, value, _ := strings.Cut(v, "=")
		if strings.Contains(value, ":XZQ@") {
			t.Errorf("%s has the password", name)
		}
		if strings.Contains(name, "LOCK_") {
			t.Setenv(name, value)
		}
	}
	if url, err := ParentURL(); url != s.URL || !IsURLHidden() || !HasParentURL() {
		t.Errorf("the first store is %q: %v", url, err)
	}
	if url, err := RevealSecond(GivenSecond("")); url != s.Second {
		t.Errorf("the second store is %q: %v", url, err)
	}
	cleanup()
	if url, err := ParentURL(); err == nil {
		t.Errorf("after cleanup, the first store is %q", url)
	}
	if url, err := RevealSecond(GivenSecond("")); err == nil {
		t.Errorf("after cleanup, the second store is %q", url)
	}
}
