//go:build compat

package compat

import (
	"bytes"
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"golang.org/x/exp/apidiff"
	"golang.org/x/tools/go/packages"

	"github.com/interlock-go/lock/test/internal/checkout"
)

// An edit replaces text in the library's source as it is loaded, to plant a break.
type edit struct{ from, to string }

// load type-checks packages of the module in dir, and returns their errors. It
// skips function bodies outside dir, which is far cheaper than compiling.
func load(t *testing.T, dir, pattern string, tests bool, edits ...edit) ([]*packages.Package, error) {
	library := today(t).dir
	loaded, err := packages.Load(&packages.Config{
		Context: t.Context(), Dir: dir, Tests: tests, BuildFlags: []string{"-mod=mod"},
		Env:  append(os.Environ(), "CGO_ENABLED=0"),
		Mode: packages.NeedName | packages.NeedImports | packages.NeedDeps | packages.NeedTypes | packages.NeedSyntax,
		ParseFile: func(fset *token.FileSet, name string, src []byte) (*ast.File, error) {
			for _, e := range edits {
				if strings.HasPrefix(name, library) {
					src = bytes.ReplaceAll(src, []byte(e.from), []byte(e.to))
				}
			}
			file, err := parser.ParseFile(fset, name, src, parser.SkipObjectResolution)
			if err == nil && !strings.HasPrefix(name, dir) {
				for _, decl := range file.Decls {
					if fn, ok := decl.(*ast.FuncDecl); ok {
						fn.Body = nil
					}
				}
			}
			return file, err
		},
	}, pattern)
	must(t, err)
	if len(loaded) == 0 {
		t.Fatalf("no package matches %s", pattern)
	}
	var errs []error
	for p := range packages.Postorder(loaded) {
		for _, e := range p.Errors {
			// Files without their function bodies have unused imports.
			if e.Kind != packages.TypeError || strings.HasPrefix(e.Pos, dir) {
				errs = append(errs, e)
			}
		}
	}
	return loaded, errors.Join(errs...)
}

// publicPackages returns the import paths that v offers.
func publicPackages(t *testing.T, v version) (paths []string) {
	for _, lib := range checkout.Libraries {
		for p := range strings.FieldsSeq(run(t, filepath.Join(v.dir, lib), "go", "list", "-find", "-f", `{{if and .GoFiles (ne .Name "main")}}{{.ImportPath}}{{end}}`, "./...")) {
			if !strings.Contains(p, "/internal/") {
				paths = append(paths, p)
			}
		}
	}
	return paths
}

// importAll returns a Go file that imports each public package of v.
func importAll(t *testing.T, v version) string {
	lines := []string{"package main"}
	for _, p := range publicPackages(t, v) {
		lines = append(lines, fmt.Sprintf("import _ %q", p))
	}
	return strings.Join(lines, "\n") + "\nfunc main() {}\n"
}

func publicAPI(t *testing.T, v version, edits ...edit) *apidiff.Module {
	dir := newConsumer(t, v)
	write(t, filepath.Join(dir, "main.go"), importAll(t, v))
	loaded, err := load(t, dir, ".", false, edits...)
	must(t, err)
	api := &apidiff.Module{Path: module}
	for _, name := range slices.Sorted(maps.Keys(loaded[0].Imports)) {
		api.Packages = append(api.Packages, loaded[0].Imports[name].Types)
	}
	return api
}

// followAliases presents a type that moved behind an alias, or that an internal
// package defines, as defined under its old public name. Apidiff compares types
// of other packages only by name: it would report the move, and miss a lost method.
func followAliases(old, current *apidiff.Module) (undo func()) {
	saved := map[*types.TypeName]types.TypeName{}
	definition := func(p *types.Package, name string) *types.TypeName {
		if obj, ok := p.Scope().Lookup(name).(*types.TypeName); ok && obj.Exported() {
			if named, ok := types.Unalias(obj.Type()).(*types.Named); ok && named.Obj().Pkg() != nil {
				return named.Obj()
			}
		}
		return nil
	}
	move := func(obj *types.TypeName, to *types.Package, name string) {
		if _, moved := saved[obj]; !moved {
			saved[obj] = *obj
			*obj = *types.NewTypeName(obj.Pos(), to, name, obj.Type())
		}
	}
	for _, was := range old.Packages {
		i := slices.IndexFunc(current.Packages, func(p *types.Package) bool { return p.Path() == was.Path() })
		if i < 0 {
			continue
		}
		for _, name := range was.Scope().Names() {
			before, after := definition(was, name), definition(current.Packages[i], name)
			if before != nil && after != nil && (before.Pkg() == was || strings.HasPrefix(before.Pkg().Path(), module+"/internal/")) {
				move(before, was, name)
				move(after, current.Packages[i], name)
			}
		}
	}
	return func() {
		for obj, original := range saved {
			*obj = original
		}
	}
}

// checkAPI fails unless the incompatible changes are exactly the exceptions, and the changelog names each.
func checkAPI(old, current *apidiff.Module, exceptions []string, changelog string) error {
	defer followAliases(old, current)()
	var problems []string
	changed := map[string]bool{}
	for _, c := range apidiff.ModuleChanges(old, current).Changes {
		if c.Compatible {
			continue
		}
		message := strings.ReplaceAll(c.Message, path.Dir(module)+"/", "")
		name, _, _ := strings.Cut(message, ": ")
		changed[name] = true
		if !slices.Contains(exceptions, name) {
			problems = append(problems, message)
		}
	}
	for _, name := range exceptions {
		if !changed[name] {
			problems = append(problems, name+": compatible, so remove it from exceptions.txt")
		}
		identifier := name[strings.LastIndexAny(name, "./")+1:]
		if !regexp.MustCompile("[`.]" + regexp.QuoteMeta(identifier) + "[`(]").MatchString(changelog) {
			problems = append(problems, name+": CHANGELOG.md does not name this exception")
		}
	}
	if len(problems) == 0 {
		return nil
	}
	slices.Sort(problems)
	return errors.New(strings.Join(slices.Compact(problems), "\n"))
}

func changelog(t *testing.T) string { return read(t, "../../../CHANGELOG.md") }

func TestAPI(t *testing.T) {
	release := lastRelease(t)
	old, current := publicAPI(t, release), publicAPI(t, today(t))
	t.Run("changes", func(t *testing.T) {
		var exceptions []string
		for line := range strings.Lines(read(t, "exceptions.txt")) {
			if name := strings.TrimSpace(line); name != "" && !strings.HasPrefix(name, "#") {
				exceptions = append(exceptions, name)
			}
		}
		must(t, checkAPI(old, current, exceptions, changelog(t)))
	})
	t.Run("manual", func(t *testing.T) { must(t, checkShownNames(old, current, userManual(t, release))) })
	t.Run("planted", func(t *testing.T) {
		broken := publicAPI(t, today(t), edit{"func TryDo(ctx context.Context, l Locker", "func tryDo(ctx context.Context, l Locker"}, edit{"func Fenced(", "func Fenced(_ int, "})
		both := []string{"TryDo", "Fenced"}
		caught(t, checkAPI(current, broken, nil, ""), "TryDo: removed")
		caught(t, checkAPI(current, broken, nil, ""), "Fenced: changed")
		caught(t, checkAPI(current, broken, both, "`Fenced`"), "TryDo: CHANGELOG.md does not name")
		caught(t, checkAPI(current, current, both, "`Fenced`, `TryDo`"), "remove it from exceptions.txt")
		caught(t, checkAPI(current, &apidiff.Module{Path: module}, nil, ""), "lock/mysql: removed")
		must(t, checkAPI(current, broken, both, "`Fenced`, `TryDo`"))
		caught(t, checkShownNames(current, broken, "Call `lock.TryDo`."), "shows lock.TryDo")

		behindAlias := publicAPI(t, today(t), edit{"Instant) IsZero(", "Instant) isZero("})
		caught(t, checkAPI(current, behindAlias, nil, ""), "Instant.IsZero: removed")
		caught(t, checkShownNames(current, behindAlias, "`driver.Instant.IsZero`"), "shows driver.Instant.IsZero")
	})
}

// upgraded takes the changelog's steps for code that the release's Example functions show.
func upgraded(t *testing.T, source string) string {
	const before, after = "lock.New(memory.NewStore())", "memory.New(ctx, memory.NewStore())"
	if !strings.Contains(changelog(t), "Replace `"+before+"` with `"+after+"`") {
		t.Fatalf("CHANGELOG.md has no step for %s", before)
	}
	return strings.ReplaceAll(source, before, strings.Replace(after, "ctx", "context.Background()", 1))
}

// checkExamples type-checks r's example programs and Example functions against today's code.
func checkExamples(t *testing.T, r version, edits ...edit) error {
	dir := t.TempDir()
	must(t, fs.WalkDir(os.DirFS(r.dir), ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		isTest := strings.HasSuffix(name, "_test.go")
		if rest, ok := strings.CutPrefix(name, "examples/"); ok && !isTest {
			write(t, filepath.Join(dir, rest), read(t, filepath.Join(r.dir, name)))
		} else if isTest && strings.HasPrefix(entry.Name(), "example") {
			write(t, filepath.Join(dir, "godoc", name), upgraded(t, read(t, filepath.Join(r.dir, name))))
		}
		return nil
	}))
	checkout.UseClone(t, dir, today(t).dir)
	_, err := load(t, dir, "./...", true, edits...)
	return err
}

func TestExamples(t *testing.T) {
	release := lastRelease(t)
	must(t, checkExamples(t, release))
	t.Run("planted", func(t *testing.T) {
		caught(t, checkExamples(t, release, edit{"func Open(", "func Open(_ int, "}), "not enough arguments in call to lock.Open")
	})
}
