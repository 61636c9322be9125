package docs

import (
	"go/ast"
	"go/parser"
	"go/token"
	"reflect"
	"strings"
	"testing"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/config"
)

// The go command shows neither the fields nor the methods of an alias, so its comment lists them.
func TestAliasComment_ListsFieldsAndMethods(t *testing.T) {
	for _, c := range []struct {
		file, name string
		typ        reflect.Type
	}{
		{"../lock.go", "Guarantees", reflect.TypeFor[lock.Guarantees]()},
		{"../inspect.go", "Entry", reflect.TypeFor[lock.Entry]()},
		{"../config/config.go", "Config", reflect.TypeFor[config.Config]()},
		{"../config/config.go", "Entry", reflect.TypeFor[config.Entry]()},
		{"../config/config.go", "Set", reflect.TypeFor[config.Set]()},
	} {
		comment := typeComment(t, c.file, c.name)
		for field := range c.typ.Fields() {
			if field.IsExported() && !strings.Contains(comment, "\n\t"+field.Name+" ") {
				t.Errorf("%s: the comment of %s lacks the field %s", c.file, c.name, field.Name)
			}
		}
		for method := range reflect.PointerTo(c.typ).Methods() {
			if method.Name != "Format" && !strings.Contains(comment, ") "+method.Name+"(") {
				t.Errorf("%s: the comment of %s lacks the method %s", c.file, c.name, method.Name)
			}
		}
	}
}

func typeComment(t *testing.T, path, name string) string {
	t.Helper()
	file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.ParseComments)
	if err != nil {
		t.Fatal(err)
	}
	for _, decl := range file.Decls {
		if d, ok := decl.(*ast.GenDecl); ok && d.Tok == token.TYPE && d.Specs[0].(*ast.TypeSpec).Name.Name == name {
			return d.Doc.Text()
		}
	}
	t.Fatalf("%s declares no type %s", path, name)
	return ""
}
