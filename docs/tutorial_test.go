package docs

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func TestFirstPages_AreShort(t *testing.T) {
	for _, page := range []string{"tutorial.md", "../README.md"} {
		if words := len(strings.Fields(read(t, page))); words >= 1200 {
			t.Errorf("%s has %d words, want fewer than 1,200", page, words)
		}
	}
	if first := regexp.MustCompile(`\]\((.*?)\)`).FindStringSubmatch(read(t, "../README.md"))[1]; first != "docs/tutorial.md" {
		t.Errorf("the README's first link leads to %s", first)
	}
}

func TestTutorial_AsPrinted_SellsTwoLamps(t *testing.T) {
	expect.Slow(t)
	blocks := map[string][]string{}
	for _, m := range fence.FindAllStringSubmatch(read(t, "tutorial.md"), -1) {
		blocks[m[1]] = append(blocks[m[1]], m[2])
	}
	url := testserver.NeedPostgres(t, testserver.PostgresOptions{Own: true, Stock: true}).URL()
	conn, err := pgx.Connect(expect.Context(t), url)
	expect.OK(t, err)
	defer conn.Close(t.Context())
	_, err = conn.Exec(expect.Context(t), blocks["sql"][0])
	expect.OK(t, err)

	dir := t.TempDir()
	expect.OK(t, os.WriteFile(filepath.Join(dir, "locks.yaml"), []byte(blocks["yaml"][0]), 0o600))
	overlay := overlayOf(t, map[string]string{"shop/main.go": blocks["go"][0], "shop/main_test.go": blocks["go"][1]})
	program, test := filepath.Join(dir, "shop.exe"), filepath.Join(dir, "test.exe")
	for _, args := range [][]string{{"build", "-o", program}, {"test", "-c", "-vet=off", "-o", test}} {
		build := exec.CommandContext(t.Context(), "go", append(args, expect.RaceFlag(), "-ldflags=-s -w", "-overlay", overlay, "./shop")...)
		if out, err := build.CombinedOutput(); err != nil {
			t.Fatalf("go %s: %v\n%s", args[0], err, out)
		}
	}
	run := func(path string, args ...string) string {
		cmd := exec.CommandContext(t.Context(), path, args...)
		cmd.Dir = dir
		cmd.Env = append(os.Environ(), "DATABASE_URL="+url, "LOCK_URL="+url)
		out, _ := cmd.CombinedOutput() // the output tells
		return string(out)
	}

	if out := run(test, "-test.v"); !strings.Contains(out, "--- PASS: TestPausedSellerIsRefused") {
		t.Errorf("the unit test has not passed:\n%s", out)
	}
	outputs := make([]string, 3)
	var buyers sync.WaitGroup
	for i := range outputs {
		buyers.Go(func() { outputs[i] = regexp.MustCompile(`^[\d/: ]+`).ReplaceAllString(run(program), "") })
	}
	buyers.Wait()
	if slices.Sort(outputs); !slices.Equal(outputs, []string{"sold a lamp\n", "sold a lamp\n", "sold out\n"}) {
		t.Errorf("three buyers got %q", outputs)
	}
}
