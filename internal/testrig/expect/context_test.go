package expect

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

func TestContext_EveryWaitForALockHasADeadline(t *testing.T) {
	for _, call := range waitsWithoutDeadline(t, os.DirFS("../../..")) {
		t.Errorf("%s has no deadline: pass expect.Context(t)", call)
	}
}

func TestContext_GuardFindsPlantedCalls(t *testing.T) {
	const source = `package p
func TestReal(t *testing.T) {
	l.Acquire(t.Context(), "a") // found
	lock.Do(context.Background(), l, "a", fn) // found
	fenced.Do(f.t.Context(), "a", func() error { return nil }) // found
	ctx, cancel := context.WithCancel(t.Context())
	go func() { lock.All(ctx, l, names) }() // found
	pass(l, ctx) // found
	ctx, cancel = context.WithTimeout(ctx, time.Second)
	pass(l, ctx)
	l.Acquire(context.WithoutCancel(ctx), "a") // found
	l.Acquire(expect.Context(t), "a")
	l.Acquire(t.Context(), "a") // no deadline: the reason
	l.TryAcquire(t.Context(), "a")
	client.Do(t.Context(), "GET", "a")
	hold(t)
}
func pass(l lock.Locker, ctx context.Context) { l.Acquire(ctx, "a") }
func hold(t *testing.T) { l.Acquire(t.Context(), "a") } // found
func TestVirtual(t *testing.T) { bubble(t, func(t *testing.T) { l.Acquire(t.Context(), "a"); holdVirtual(t) }) }
func bubble(t *testing.T, f func(*testing.T)) { synctest.Test(t, f) }
func holdVirtual(t *testing.T) { l.Acquire(t.Context(), "a") }
func Example() { l.Acquire(context.Background(), "a") }
`
	var got, want []int
	for i, line := range strings.Split(source, "\n") {
		if strings.HasSuffix(line, "// found") {
			want = append(want, i+1)
		}
	}
	for _, call := range waitsWithoutDeadline(t, fstest.MapFS{"p/p_test.go": {Data: []byte(source)}}) {
		got = append(got, call.Line)
	}
	if slices.Sort(got); !slices.Equal(got, want) {
		t.Errorf("found the lines %v, want %v", got, want)
	}
}

// waitsWithoutDeadline finds the calls in tests that wait for a lock with a context that has no
// deadline. It leaves out examples, benchmarks, lines with a comment "no deadline: reason", and
// tests in virtual time, where a deadlock fails by itself. It goes by names, not by types.
func waitsWithoutDeadline(t *testing.T, tree fs.FS) (found []token.Position) {
	t.Helper()
	fset := token.NewFileSet()
	packages, lines := map[string][]*function{}, map[string][]string{}
	OK(t, fs.WalkDir(tree, ".", func(name string, d fs.DirEntry, err error) error {
		switch {
		case err == nil && d.IsDir() && (strings.HasPrefix(name, ".") && name != "." || name == "test/simulated/sim"): // the simulator's time is virtual
			return fs.SkipDir
		case err != nil || !strings.HasSuffix(name, "_test.go") || strings.HasSuffix(name, "/guide_test.go"): // an example for users
			return err
		}
		source, err := fs.ReadFile(tree, name)
		OK(t, err)
		file, err := parser.ParseFile(fset, name, source, parser.SkipObjectResolution)
		OK(t, err)
		lines[name] = strings.Split(string(source), "\n")
		key := path.Dir(name) + " " + file.Name.Name
		for _, decl := range file.Decls {
			if f, ok := decl.(*ast.FuncDecl); ok && f.Body != nil {
				packages[key] = append(packages[key], newFunction(f))
			}
		}
		return nil
	}))
	if len(packages) == 0 {
		t.Fatal("found no tests")
	}
	for _, all := range packages {
		functions := inRealTime(all)
		for _, f := range functions {
			for _, call := range f.calls {
				at := fset.Position(call.Pos())
				if ctx := waitContext(call, functions); ctx != nil && endless.MatchString(f.origin(ctx)) && !strings.Contains(lines[at.Filename][at.Line-1], "// no deadline: ") {
					found = append(found, at)
				}
			}
		}
	}
	return found
}

// endless matches the expressions that make a context without a deadline.
var endless = regexp.MustCompile(`^((\w+\.)*(t|tb|b)\.Context|context\.(Background|TODO|WithoutCancel))\(`)

// function is a function or method of a test file.
type function struct {
	*ast.FuncDecl
	names       map[string]bool // all that it mentions
	calls       []*ast.CallExpr
	assignments []*ast.AssignStmt
}

func newFunction(decl *ast.FuncDecl) *function {
	f := &function{FuncDecl: decl, names: map[string]bool{}}
	for node := range ast.Preorder(decl.Body) {
		switch node := node.(type) {
		case *ast.Ident:
			f.names[node.Name] = true
		case *ast.CallExpr:
			f.calls = append(f.calls, node)
		case *ast.AssignStmt:
			f.assignments = append(f.assignments, node)
		}
	}
	return f
}

// inRealTime returns the tests that start no synctest bubble, and the functions that they use.
func inRealTime(all []*function) (reached []*function) {
	bubbles := []string{"synctest.Test", "virtualtime.Test"}
	startsBubble := func(f *function) bool {
		return slices.ContainsFunc(f.calls, func(call *ast.CallExpr) bool { return slices.Contains(bubbles, types.ExprString(call.Fun)) })
	}
	for _, f := range all {
		if startsBubble(f) {
			bubbles = append(bubbles, f.Name.Name)
		}
	}
	for _, f := range all {
		if (strings.HasPrefix(f.Name.Name, "Test") || strings.HasPrefix(f.Name.Name, "Fuzz")) && !startsBubble(f) {
			reached = append(reached, f)
		}
	}
	for i := 0; i < len(reached); i++ {
		for _, f := range all {
			if reached[i].names[f.Name.Name] && !slices.Contains(reached, f) && !startsBubble(f) {
				reached = append(reached, f)
			}
		}
	}
	return reached
}

// waitContext returns the context with which call waits for a lock, directly or in one of the
// helpers. It returns nil for any other call.
func waitContext(call *ast.CallExpr, helpers []*function) ast.Expr {
	if len(call.Args) < 2 {
		return nil
	}
	callee := types.ExprString(call.Fun)
	name := callee[strings.LastIndex(callee, ".")+1:]
	switch { // stores and their clients have methods of the same names
	case name == "Acquire",
		len(call.Args) > 2 && slices.Contains([]string{"All", "Resume", "Redo"}, name),
		len(call.Args) > 3 && slices.Contains([]string{"Do", "lock.Do", "once.Do"}, callee),
		len(call.Args) > 2 && name == "Do" && strings.HasSuffix(types.ExprString(call.Args[2]), " error literal)"):
		return call.Args[0]
	}
	for _, f := range helpers {
		if f.Name.Name != name {
			continue
		}
		var params []string
		for _, field := range f.Type.Params.List {
			for _, param := range field.Names {
				params = append(params, param.Name)
			}
		}
		for _, inner := range f.calls {
			if ctx := waitContext(inner, nil); ctx != nil {
				if i := slices.Index(params, f.origin(ctx)); i >= 0 && i < len(call.Args) {
					return call.Args[i]
				}
			}
		}
	}
	return nil
}

// origin returns the expression from which ctx has its deadline. It takes a variable to have the
// value of the last assignment above.
func (f *function) origin(ctx ast.Expr) string {
	switch ctx := ctx.(type) {
	case *ast.Ident:
		for _, a := range slices.Backward(f.assignments) {
			i := slices.IndexFunc(a.Lhs, func(e ast.Expr) bool { return types.ExprString(e) == ctx.Name })
			if i >= 0 && a.End() <= ctx.Pos() {
				return f.origin(a.Rhs[min(i, len(a.Rhs)-1)])
			}
		}
	case *ast.CallExpr:
		switch types.ExprString(ctx.Fun) {
		case "context.WithCancel", "context.WithCancelCause", "context.WithValue":
			return f.origin(ctx.Args[0])
		}
	}
	return types.ExprString(ctx)
}
