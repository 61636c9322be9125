//go:build compat

package compat

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// An exception is a deliberate change of the command. One that is no longer needed is an error.
type exception struct {
	// line and fact are patterns for the invocation, and for what it no longer does.
	line, fact string
	// reason is a quotation from CHANGELOG.md.
	reason string
}

var commandExceptions = []exception{
	{line: `doctor --json`, fact: `\.(grave|what|why|mend|note|unchecked)\b`, reason: "In scripts that read `doctor --json`, rename the keys"},
}

// excuses returns the lost facts that e accounts for.
func (e exception) excuses(d difference) []string {
	if !regexp.MustCompile(e.line).MatchString(d.line) {
		return nil
	}
	pattern := regexp.MustCompile(e.fact)
	return slices.DeleteFunc(slices.Clone(d.lost), func(fact string) bool { return !pattern.MatchString(fact) })
}

// checkDifferences fails for each difference that has no exception.
func checkDifferences(differences []difference, exceptions []exception) error {
	var errs []error
	for _, d := range differences {
		for _, e := range exceptions {
			d.lost = without(d.lost, e.excuses(d))
		}
		if len(d.lost) > 0 {
			errs = append(errs, fmt.Errorf("%s\n\tthe release: %s\n\ttoday: %s\n\t%s", d.line, strings.Join(d.lost, "; "), strings.Join(d.gained, "; "), d.stderr))
		}
	}
	return errors.Join(errs...)
}

func (e exception) checkReason(changelog string) error {
	if e.reason == "" || !strings.Contains(changelog, e.reason) {
		return fmt.Errorf("CHANGELOG.md does not say %q", e.reason)
	}
	return nil
}

func (e exception) checkNeeded(differences []difference) error {
	if !slices.ContainsFunc(differences, func(d difference) bool { return len(e.excuses(d)) > 0 }) {
		return fmt.Errorf("no invocation needs the exception %q", e.reason)
	}
	return nil
}
