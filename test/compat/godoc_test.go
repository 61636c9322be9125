//go:build compat

package compat

import (
	"fmt"
	"go/ast"
	"go/doc"
	"go/parser"
	"go/token"
	"path/filepath"
	"strings"
	"testing"
)

// documented returns the names that go doc shows for v's public packages. Unlike apidiff it does
// not follow aliases, behind which a type's fields and methods work, but have no documentation.
func documented(t *testing.T, v version, edits ...edit) (names []string) {
	for _, path := range publicPackages(t, v) {
		sources, err := filepath.Glob(filepath.Join(v.dir, strings.TrimPrefix(path, module), "*.go"))
		must(t, err)
		fset := token.NewFileSet()
		var files []*ast.File
		for _, name := range sources {
			src := read(t, name)
			for _, e := range edits {
				src = strings.ReplaceAll(src, e.from, e.to)
			}
			file, err := parser.ParseFile(fset, name, src, parser.ParseComments)
			must(t, err)
			files = append(files, file)
		}
		p, err := doc.NewFromFiles(fset, files, path)
		must(t, err)
		for _, typ := range p.Types {
			names = append(names, path+"."+typ.Name)
			for _, member := range membersOf(typ) {
				names = append(names, path+"."+typ.Name+"."+member)
			}
		}
	}
	return names
}

// membersOf returns the fields and methods of typ. Package doc has removed the unexported ones.
func membersOf(typ *doc.Type) (names []string) {
	for _, method := range typ.Methods {
		names = append(names, method.Name)
	}
	ast.Inspect(typ.Decl, func(node ast.Node) bool {
		switch node := node.(type) {
		case *ast.FuncType: // parameters are no members
			return false
		case *ast.Field:
			for _, name := range node.Names {
				names = append(names, name.Name)
			}
		}
		return true
	})
	return names
}

func checkDocumented(old, current []string) error {
	if lost := without(old, current); len(lost) > 0 {
		return fmt.Errorf("go doc no longer shows:\n%s", strings.Join(lost, "\n"))
	}
	return nil
}

func TestGoDoc(t *testing.T) {
	old := documented(t, lastRelease(t))
	must(t, checkDocumented(old, documented(t, today(t))))
	t.Run("planted", func(t *testing.T) {
		err := checkDocumented(old, documented(t, today(t),
			edit{"type HeldError struct", "type HeldError = heldError\ntype heldError struct"},
			edit{"(e *HeldError)", "(e *heldError)"},
			edit{"type Locker interface", "type Locker = anyLocker\ntype anyLocker interface"},
			edit{"type Observer ", "type observer "}))
		for _, name := range []string{"HeldError.Owner", "HeldError.Is", "Locker.Acquire", "Observer"} {
			caught(t, err, module+"."+name)
		}
	})
}
