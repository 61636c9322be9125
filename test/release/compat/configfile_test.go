//go:build compat

package compat

import (
	"errors"
	"maps"
	"path/filepath"
	"testing"
)

// configFiles have each way to write a value. All of it goes into the prefix, so a version that
// reads one differently uses other locks.
var configFiles = map[string]string{
	"variables.yaml": "lockers:\n  shop:\n    url: redis://${ADDR}?prefix=${STAGE}${UNSET:-a+b}${file:-x}$${STAGE}%24STAGE\n    purpose: efficiency\n",
	"anchors.yaml":   "x-shop: &shop {url: 'redis://${ADDR}/1?prefix=${STAGE}', purpose: efficiency}\nlockers:\n  shop:\n    <<: *shop\n    second_url: ${UNSET:-}\n",
	"whole-url.json": `{"lockers": {"shop": {"url": "${URL}?prefix=${STAGE}", "purpose": "efficiency", "shared": true}}}`,
}

// configFile has both versions load the same files, and contend for the locks that those name.
func configFile(t *testing.T, s server, old, current build) string {
	files := maps.Clone(configFiles)
	secret := filepath.Join(t.TempDir(), "secret")
	write(t, secret, "a&b=%41 ü\r\n")
	files["secret.yaml"] = "x-team: sales\nlockers:\n  shop:\n    url: redis://${ADDR}?prefix=${file:" + secret + "}\n    purpose: efficiency\n"
	for name, text := range files {
		path := filepath.Join(t.TempDir(), name)
		write(t, path, text)
		load := func(b build) *peer {
			p := b.start(t, "setenv", "ADDR", s.address)
			must(t, p.do("setenv", "URL", "redis://"+s.address+"/2?ttl=15s"))
			must(t, p.do("setenv", "STAGE", "a&b=%41/ü"))
			must(t, p.do("load", path, "shop", b.owner()))
			return p
		}
		a, b := load(old), load(current)
		if err := errors.Join(checkExclusion(a, b), checkExclusion(b, a)); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
	return "ok"
}
