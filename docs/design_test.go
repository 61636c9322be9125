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

// So does the list at the end of each protocol.go.
func TestProtocol_NamedFunctions_ExistInAtMostTwelveFiles(t *testing.T) {
	row := regexp.MustCompile(`(?m)^//\t(\S+\.go)[ \d,-]*(.*)$`)
	for _, store := range []string{"redis", "redlock", "etcd", "zookeeper", "postgres"} {
		_, list, _ := strings.Cut(read(t, filepath.Join("..", store, "protocol.go")), "# What to read next\n")
		rows := row.FindAllStringSubmatch(list, -1)
		if len(rows) == 0 || len(rows) > 12 {
			t.Errorf("%s/protocol.go lists %d files, want 1 to 12", store, len(rows))
		}
		for _, match := range rows {
			source := read(t, filepath.Join("..", store, match[1]))
			for function := range strings.FieldsSeq(strings.ReplaceAll(match[2], ",", "")) {
				receiver, name, isMethod := strings.Cut(function, ".")
				if !isMethod {
					receiver, name = "", function
				}
				if !declares(source, receiver, name) {
					t.Errorf("%s/%s does not declare %s", store, match[1], function)
				}
			}
		}
	}
}
