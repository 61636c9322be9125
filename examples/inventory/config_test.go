package main

import (
	"fmt"
	"maps"
	"strings"
	"testing"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/config"
)

const (
	yamlConfig = "lockers:\n  stock:\n    url: memory://a\n    purpose: correctness\n    fencing: volatile\n"
	jsonEntry  = `{"url": "memory://a", "purpose": "correctness", "fencing": "volatile"}`
	jsonConfig = "{\n\t\"lockers\": {\n\t\t\"stock\": " + jsonEntry + "\n\t}\n}\n"
)

func TestReadConfig_AsEditorsSaveIt(t *testing.T) {
	want := map[string]config.Entry{"stock": {URL: "memory://a", Purpose: config.Correctness, Fencing: lock.FencingVolatile}}
	for _, text := range []string{yamlConfig, "---\n" + yamlConfig, jsonConfig} {
		for _, saved := range []string{text, "\ufeff" + text, strings.ReplaceAll(text, "\n", "\r\n"), strings.TrimSpace(text), text + "\n\n"} {
			if c, err := readConfig(strings.NewReader(saved)); err != nil || !maps.Equal(c.Lockers, want) {
				t.Errorf("%q: got %v, %v", saved, c, err)
			}
		}
	}
}

func TestReadConfig_EmptyFile(t *testing.T) {
	c, err := readConfig(strings.NewReader(""))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := c.Open(t.Context()); !strings.Contains(fmt.Sprint(err), "no lockers") {
		t.Errorf("got %v, want an error that says that there are no lockers", err)
	}
}

func TestReadConfig_WrongKey(t *testing.T) {
	for _, c := range []struct{ text, want string }{
		{yamlConfig + "    ttl: 10s\n", "line 6: field ttl not found"},
		{yamlConfig + "    prefix: shop\n", "field prefix not found"},
		{yamlConfig + "    min_hold:\n", "field min_hold not found"},
		{yamlConfig + "    url: memory://b\n", `"url" already defined`},
		{yamlConfig + "  stock:\n    url: memory://b\n", `"stock" already defined`},
		{yamlConfig + "  ttl: 10s\n", "line 6"}, // taken for an entry named ttl
		{yamlConfig + "reports:\n  url: memory://b\n", "field reports not found"},
		{yamlConfig + "    reports:\n      url: memory://b\n", "field reports not found"},
		{yamlConfig + yamlConfig, `"lockers" already defined`},
		{yamlConfig + "---\n" + yamlConfig, "text after the end"},
		{strings.Replace(yamlConfig, "lockers", "locker", 1), "field locker not found"},
		{strings.Replace(yamlConfig, "fencing", "fenceing", 1), "field fenceing not found"},

		{`{"lockers": {"stock": {"url": "memory://a", "ttl": "10s"}}}`, "field ttl not found"},
		{`{"lockers": {"stock": {"url": "memory://a", "prefix": "shop"}}}`, "field prefix not found"},
		{`{"lockers": {"stock": {"url": "memory://a", "min_hold": null}}}`, "field min_hold not found"},
		{`{"lockers": {"stock": {"url": "memory://a", "url": "memory://b"}}}`, `"url" already defined`},
		{`{"lockers": {"stock": ` + jsonEntry + `, "stock": ` + jsonEntry + `}}`, `"stock" already defined`},
		{`{"lockers": {"stock": ` + jsonEntry + `}, "reports": ` + jsonEntry + `}`, "field reports not found"},
		{`{"locker": {"stock": ` + jsonEntry + `}}`, "field locker not found"},
		{jsonConfig + `, "reports": ` + jsonEntry + `}`, "text after the end"},
	} {
		if _, err := readConfig(strings.NewReader(c.text)); !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("got %v, want an error with %q, for:\n%s", err, c.want, c.text)
		}
	}
}
