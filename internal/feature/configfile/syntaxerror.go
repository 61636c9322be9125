package configfile

import (
	"bytes"
	"fmt"
	"strings"

	"go.yaml.in/yaml/v4"
)

const (
	quoteSymbol  = "put a value in quotes if it begins with a symbol"
	quoteInFlow  = "inside [ ] and { }, put URLs and variables in quotes"
	badAnchor    = "the name of an anchor can have only letters, digits, '-' and '_', and a space must follow it; " + quoteSymbol
	badDirective = "malformed or misplaced directive: remove it, or " + quoteSymbol
	badEscape    = "unknown escape: in double quotes, write a backslash twice, or use single quotes"
	tooDeep      = "too many aliases, or nested too deeply"
)

// causes explains the errors of package yaml. The first row applies whose match is in an error's
// context or message.
var causes = []struct{ match, text string }{
	{"unknown anchor", "an alias has no anchor before it; " + quoteSymbol},
	{"scanning an a", badAnchor}, // anchor or alias
	{"directive", badDirective},
	{"incompatible YAML", "unsupported version: remove the %YAML directive"},
	{" tag", "malformed tag; " + quoteSymbol},
	{"while increasing", tooDeep},
	{"tab character", "indent with spaces, not tabs"},
	{"comment without", "put a space before the '#' of a comment"},
	{"escape", badEscape},
	{"hexadecimal", badEscape},
	{"quoted scalar", "the closing quote is missing"},
	{"block scalar", "the text after '|' or '>' must begin on the next line; " + quoteSymbol},
	{"cannot start any token", "unexpected character; indent with spaces, not tabs, and " + quoteSymbol},
	{"mapping values", "unexpected ':'; here and in the line before, check the indentation, that a plain space follows the ':', and that a comment begins with '#'"},
	{"not allowed in this context", "a list or a key must begin on a new line; " + quoteSymbol},
	{"expected ':'", "expected a key, followed by ':' and a space; check the indentation"},
	{"',' or ']'", "expected ',' or ']'; " + quoteInFlow},
	{"',' or '}'", "expected ',' or '}'; " + quoteInFlow},
	{"flow node", "expected a value or a closing bracket; " + quoteInFlow},
	{"block node", "expected a value; " + quoteSymbol},
	{"expected key", "expected a key; check the indentation and the quotes, and " + quoteSymbol},
	{"'-' indicator", "expected the '-' of a list item; check the indentation"},
	{"document", `text after the end of the configuration: look for a stray "}" or wrong indentation`},
}

// syntaxError takes only line numbers from failure. Its message can quote the file, and so a password.
func syntaxError(data []byte, failure *yaml.LoadError) error {
	if failure.Stage == yaml.ReaderStage { // which has no line, and counts bytes
		line := 1 + bytes.Count(data[:min(failure.Mark.Index, len(data))], []byte("\n"))
		return fmt.Errorf("line %d: invalid UTF-8 or a control character; save the file as UTF-8", line)
	}
	for _, cause := range causes {
		if strings.Contains(failure.ContextMsg+": "+failure.Message, cause.match) {
			return fmt.Errorf("%s: %s", position(failure), cause.text)
		}
	}
	return fmt.Errorf("%s: invalid YAML", position(failure))
}

// position returns the line to correct. What lacks its end is noticed only in a later line.
func position(failure *yaml.LoadError) string {
	start, noticed := failure.ContextMark.Line, failure.Mark.Line
	switch {
	case strings.Contains(failure.Message, "expected ','") && start != noticed:
		return fmt.Sprintf("line %d, after the bracket on line %d", noticed, start)
	case strings.Contains(failure.ContextMsg, "quoted scalar"), strings.Contains(failure.ContextMsg, "simple key"):
		return fmt.Sprintf("line %d", start)
	}
	return fmt.Sprintf("line %d", noticed)
}
