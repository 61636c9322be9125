package docs

import (
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// design.md leads an auditor to functions, which a rename or a move must not leave behind.
func TestDesign_LinkedFunctions_Exist(t *testing.T) {
	_, decisions, _ := strings.Cut(read(t, "internals/design.md"), "\n## What each store's safety rests on\n")
	link := regexp.MustCompile("\\[`(?:(\\w+)\\.)?(\\w+)`\\]\\((\\S+\\.go)\\)")
	links := link.FindAllStringSubmatch(decisions, -1)
	if len(links) == 0 {
		t.Fatal("design.md links no function")
	}
	for _, match := range links {
		receiver, name, file := match[1], match[2], match[3]
		if !declares(read(t, filepath.Join("internals", file)), receiver, name) {
			t.Errorf("%s: the file has no such declaration", match[0])
		}
	}
}

// declares reports whether Go source declares name, as a method if receiver is set.
func declares(source, receiver, name string) bool {
	declaration := `(?m)^(func|type|var|const) ` + name + `\b|^\t` + name + ` += `
	if receiver != "" {
		declaration = `(?m)^func \((\w+ )?\*?` + receiver + `(\[\w+\])?\) ` + name + `\(`
	}
	return regexp.MustCompile(declaration).MatchString(source)
}
