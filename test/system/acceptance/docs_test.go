//go:build unix

package acceptance

import (
	"regexp"
	"strings"
	"testing"

	"github.com/interlock-go/lock/test/internal/catalog"
)

func storePage(store string) string { return catalog.PagePath(stores[store].Page) }

var (
	parameterTable = regexp.MustCompile(`(?mi)^\| parameters? \|.*\n(\|.*\n)+`)
	parameterName  = regexp.MustCompile("`([\\w-]+)[^`]*`")
)

// documentedParameters returns the names in the first column of a page's tables of URL parameters.
func documentedParameters(t testing.TB, page string) (names []string) {
	for _, table := range parameterTable.FindAllString(readFile(t, page), -1) {
		for row := range strings.Lines(table) {
			for _, m := range parameterName.FindAllStringSubmatch(strings.Split(row, "|")[1], -1) {
				names = append(names, m[1])
			}
		}
	}
	return names
}
