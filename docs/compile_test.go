package docs

import (
	"encoding/json"
	"fmt"
	"go/format"
	"go/parser"
	"go/token"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/interlock-go/lock/internal/testrig/expect"
)

// preamble declares what the pages' Go uses and does not show: the reader's own variables and
// functions. A block of statements is compiled as the body of a function of a ctx.
const preamble = `package pages

import (
	"context"
	"database/sql"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"gorm.io/gorm"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/conformance"
	"github.com/interlock-go/lock/leader"
)

type userContext = context.Context

var (
	locker lock.Locker
	db     *sql.DB
	inventory *lock.FencedLocker
	pool   *pgxpool.Pool
	build  func(ctx context.Context) error
	work   func(ctx context.Context) error
	recount func(ctx context.Context, token lock.Token) error
	pollTenants func(ctx context.Context, lists chan<- []string)
	serveTenant func(ctx context.Context, name string, t leader.Term) error
	startServer func(ctx context.Context) (*conformance.Server, error)
	orm *gorm.DB
	cart map[string]int
	skus []string
	orderID string
	charge func(ctx context.Context, key string) error
	tokens map[string]lock.Token
	deduct func(ctx context.Context, tx *sql.Tx, cart map[string]int) error
	deductWithPgx func(ctx context.Context, tx pgx.Tx, cart map[string]int) error
	deductWithGORM func(tx *gorm.DB, cart map[string]int) error
)
`

// TestGoCompiles compiles each page's samples as one file, with the imports that the page shows. A
// sample that has its own imports is a file by itself.
func TestGoCompiles(t *testing.T) {
	expect.Slow(t)
	files := map[string]string{"pages/preamble.go": preamble}
	add := func(source string) { files[fmt.Sprintf("pages/file%d.go", len(files))] = source }
	for _, page := range pages(t) {
		if page == "tutorial.md" { // it has a test of its own
			continue
		}
		text := read(t, page)
		var shared strings.Builder
		for _, m := range fence.FindAllStringSubmatchIndex(text, -1) {
			if text[m[2]:m[3]] != "go" {
				continue
			}
			block := strings.TrimPrefix(text[m[4]:m[5]], "package main")
			source := declarations(t, page, 1+strings.Count(text[:m[4]], "\n"), block)
			if strings.Contains(block, "import") && strings.Contains(block, "\nfunc ") {
				add("package pages\n" + source)
			} else {
				shared.WriteString(source)
			}
		}
		if shared.Len() > 0 {
			add("package pages\n" + shared.String())
		}
	}
	if len(files) < 5 {
		t.Fatalf("%d pages with Go found: is the pattern for its blocks wrong?", len(files)-1)
	}
	out, err := exec.CommandContext(t.Context(), "go", "build", expect.RaceFlag(), "-overlay", overlayOf(t, files), "-o", os.DevNull, "./pages").CombinedOutput()
	if err != nil {
		t.Errorf("the Go in the pages does not compile: %v\n%s", err, out)
	}
}

// overlayOf returns the file for go's flag -overlay that adds these files below this directory.
func overlayOf(t *testing.T, files map[string]string) string {
	t.Helper()
	dir, replace := t.TempDir(), map[string]string{}
	for name, source := range files {
		virtual, err := filepath.Abs(name)
		expect.OK(t, err)
		replace[virtual] = filepath.Join(dir, filepath.Base(name))
		expect.OK(t, os.WriteFile(replace[virtual], []byte(source), 0o600))
	}
	text, err := json.Marshal(map[string]any{"Replace": replace})
	expect.OK(t, err)
	path := filepath.Join(dir, "overlay.json")
	expect.OK(t, os.WriteFile(path, text, 0o600))
	return path
}

// declarations returns a block of declarations as it is, and one of statements with a function around
// it. Errors of the compiler show the page's lines.
func declarations(t *testing.T, page string, line int, block string) string {
	t.Helper()
	path, err := filepath.Abs(page)
	expect.OK(t, err)
	at := fmt.Sprintf("\n//line %s:%d\n", path, line)
	if _, err := parser.ParseFile(token.NewFileSet(), "", "package pages\n"+block, 0); err == nil {
		return at + block
	}
	if _, err := format.Source([]byte(block)); err != nil {
		t.Errorf("%s:%d: %v", page, line, err)
	}
	return "\nfunc _(ctx userContext) error {\nvar err error\n_ = err\n{" + at + block + "\n}\nreturn err\n}\n"
}
