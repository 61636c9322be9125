package main

import (
	"go/ast"
	"go/build"
	"go/parser"
	"go/token"
	"io"
	"io/fs"
	"os/exec"
	"path"
	"regexp"
	"slices"
	"strings"
)

// test is a function that go test can run.
type test struct {
	file, name string
	source     string // of the file
}

func (t test) dir() string { return path.Dir(t.file) }

var testName = regexp.MustCompile(`^(Test|Example|Fuzz|Benchmark)($|[^a-z])`)

// findTests returns the tests of all modules, whatever their build constraints.
func findTests(root fs.FS) (tests []test, _ error) {
	err := fs.WalkDir(root, ".", func(file string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && (file == "bin" || entry.Name() == "testdata" || file != "." && entry.Name()[0] == '.'):
			return fs.SkipDir
		case !strings.HasSuffix(file, "_test.go"):
			return nil
		}
		text, err := fs.ReadFile(root, file)
		if err != nil {
			return err
		}
		source := string(text)
		parsed, err := parser.ParseFile(token.NewFileSet(), file, source, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		for _, declaration := range parsed.Decls {
			if f, ok := declaration.(*ast.FuncDecl); ok && f.Recv == nil && testName.MatchString(f.Name.Name) && f.Name.Name != "TestMain" {
				tests = append(tests, test{file, f.Name.Name, source})
			}
		}
		return nil
	})
	return tests, err
}

// isBuilt reports whether the test is compiled on a system with a build tag.
func (t test) isBuilt(goos, tag string) bool {
	context := build.Default
	context.GOOS, context.BuildTags = goos, []string{tag}
	context.OpenFile = func(string) (io.ReadCloser, error) { return io.NopCloser(strings.NewReader(t.source)), nil }
	match, err := context.MatchFile(path.Split(t.file))
	return match || err != nil // the compiler then reports the error
}

// selects returns the tests of which the step runs at least a part.
func (s *step) selects(tests []test, goos string) []test { //nolint:unparam // runtime.GOOS differs on other systems
	run, skip := regexp.MustCompile(s.run), regexp.MustCompile(s.skip)
	return slices.DeleteFunc(slices.Clone(tests), func(t test) bool {
		return !matchesDir(s.in, t.dir()) || matchesDir(s.except, t.dir()) ||
			!run.MatchString(t.name) || s.skip != "" && skip.MatchString(t.name) ||
			strings.HasPrefix(t.name, "Benchmark") && !s.benchmarks || !t.isBuilt(goos, s.tag)
	})
}

// withoutUnedited removes the tests in those folders that have no uncommitted change in the clone. If
// git cannot tell, it removes none.
func withoutUnedited(tests []test, folders, clone string) []test {
	status, err := exec.Command("git", "-C", clone, "status", "--porcelain", "-z", "--no-renames", "--untracked-files=all").Output()
	if err != nil {
		return tests
	}
	edited := make(map[string]bool)
	for entry := range strings.SplitSeq(string(status), "\x00") {
		if entry == "" {
			continue
		}
		for dir := path.Dir(entry[len("XY "):]); dir != "."; dir = path.Dir(dir) {
			edited[dir] = true
		}
	}
	return slices.DeleteFunc(tests, func(t test) bool { return matchesDir(folders, t.dir()) && !edited[t.dir()] })
}

// matchesDir reports whether one of the words is dir, or a pattern such as "fence/..." that has it.
func matchesDir(words, dir string) bool {
	return slices.ContainsFunc(strings.Fields(words), func(word string) bool {
		prefix, isPattern := strings.CutSuffix(word, "...")
		return word == dir || isPattern && strings.HasPrefix(dir+"/", prefix)
	})
}
