//go:build compat

package compat

import (
	"errors"
	"fmt"
	"go/types"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"golang.org/x/exp/apidiff"
)

// userManual returns the text of the pages that v has for its users, and for authors of a store.
func userManual(t *testing.T, v version) string {
	pages := []string{read(t, filepath.Join(v.dir, "README.md"))}
	must(t, fs.WalkDir(os.DirFS(v.dir), "docs", func(path string, _ fs.DirEntry, err error) error {
		forMaintainers := strings.HasPrefix(path, "docs/internals/") && path != "docs/internals/writing.md"
		if strings.HasSuffix(path, ".md") && !forMaintainers {
			pages = append(pages, read(t, filepath.Join(v.dir, path)))
		}
		return err
	}))
	return strings.Join(pages, "\n")
}

// qualifiedName matches pkg.Name and pkg.Type.Member.
var qualifiedName = regexp.MustCompile(`\b[a-z]\w*(\.[A-Z]\w*){1,2}`)

// checkShownNames fails for each name in the manual that old has and current lacks. Unlike
// checkAPI, it accepts no exception.
func checkShownNames(old, current *apidiff.Module, manual string) error {
	var errs []error
	found := false
	for _, name := range slices.Compact(slices.Sorted(slices.Values(qualifiedName.FindAllString(manual, -1)))) {
		parts := strings.Split(name, ".")
		for n := 2; n <= len(parts); n++ {
			if !declares(old, parts[:n]) {
				break // a name of another library, or of a variable
			}
			found = true
			if !declares(current, parts[:n]) {
				errs = append(errs, fmt.Errorf("the release's manual shows %s, which is gone", name))
				break
			}
		}
	}
	if !found {
		return errors.New("the manual shows no name of the release")
	}
	return errors.Join(errs...)
}

// declares looks up a package's name, a name in that package, and optionally a field or method.
func declares(api *apidiff.Module, parts []string) bool {
	return slices.ContainsFunc(api.Packages, func(p *types.Package) bool {
		if p.Name() != parts[0] {
			return false
		}
		object := p.Scope().Lookup(parts[1])
		if object != nil && len(parts) > 2 {
			object, _, _ = types.LookupFieldOrMethod(object.Type(), true, p, parts[2])
		}
		return object != nil
	})
}
