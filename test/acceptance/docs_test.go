//go:build unix

package acceptance

import (
	"regexp"
	"strings"
	"testing"
)

func storePage(store string) string {
	if strings.HasSuffix(store, "+table") {
		store = "sqltable"
	}
	return "../../docs/backends/" + store + ".md"
}

// printed returns the matches of pattern on a page, which must have one.
func printed(t testing.TB, page, pattern string) [][]string {
	t.Helper()
	found := regexp.MustCompile(pattern).FindAllStringSubmatch(readFile(t, page), -1)
	if found == nil {
		t.Fatalf("nothing in %s matches %s", page, pattern)
	}
	return found
}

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

// redisRules returns the ACL rules of the Redis page for a prefix, and the optional
// rights, which the page must name.
func redisRules(t testing.TB, prefix string, optional ...string) []string {
	page := storePage("redis")
	for _, right := range optional {
		printed(t, page, regexp.QuoteMeta(right)+`\b`)
	}
	rules := printed(t, page, "(?m)^~app:\\* [^`]*")[0][0]
	return append(strings.Fields("on >"+password+" "+strings.ReplaceAll(rules, "app:", prefix)), optional...)
}
