// Package urltypo finds what shells, env files, templates and pastes leave in a URL, and what
// would give a program other locks than its peers without an error.
//
//   - It reads the text before percent-decoding, so an encoded character is never a typo.
//   - The path and the parameters that select locks may have no unreplaced variable, quote,
//     invisible character, or separator of parameters.
//   - Any other value may have anything but a parameter, which would not be set.
//   - An [Error] repeats nothing that could be part of a password.
package urltypo

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/interlock-go/lock/internal/base/escape"
)

// Error is a typo: a character that is probably not meant.
type Error struct {
	Kind string // such as "a quote"
	Char string // the character, or the first one of a variable
	Text string // the variable or parameter that begins with Char; "" if it is unsafe to print

	undecodable bool // the URL has never worked
}

// Quoted returns e.Char for a message.
func (e *Error) Quoted() string {
	if e.Char == `"` {
		return `'"'`
	}
	return strconv.QuoteToASCII(e.Char)
}

// Encoded returns the spelling of e.Char that says it is meant.
func (e *Error) Encoded() string { return escape.Percent(e.Char, "") }

// KeepLocks returns the remedy for a URL that is refused, but that earlier versions have accepted.
func KeepLocks(how string) string {
	return "for a running service a correction is a move (see docs/migrating.md); to keep today's locks, " + how
}

// What names the typo, as in: a quote ("'").
func (e *Error) What() string {
	if e.Text == "" {
		return e.Kind + " (" + e.Quoted() + ")"
	}
	return e.Kind + " " + e.Text
}

// Error continues a sentence whose subject is a part of the URL.
func (e *Error) Error() string {
	what := "has " + e.What()
	if e.Kind == misplaced {
		what += ` (the first one follows a "?", and the others an "&")`
	}
	how := fmt.Sprintf("write %s as %s", e.Quoted(), e.Encoded())
	switch {
	case e.undecodable:
		return what
	case e.Char == "%": // it was decoded
		how = `write the two letters after each "%" in lower case`
	case e.Text != "" && !strings.HasSuffix(e.Text, cutShort):
		how = fmt.Sprintf("write %q as %s", e.Text, escape.Percent(e.Text, "=_-.()"))
	}
	return what + ", so it would select other locks than intended: correct it; " + KeepLocks(how)
}

const (
	misplaced = "a misplaced parameter"
	invisible = "an invisible character"
	cutShort  = "…}" // ends a Text whose rest may be a password
)

// InPath returns the first typo in a URL's path, or nil.
func InPath(path string) *Error {
	for _, find := range []func(string) *Error{findVariable, findCharacter, findParameter, findEnding} {
		if typo := find(path); typo != nil {
			return typo
		}
	}
	return nil
}

// InParameter returns the first typo in a parameter's value, or nil.
func InParameter(name, value string) *Error {
	if selectsLocks(name) {
		return InPath(value)
	}
	isFreeText := passwordName.MatchString(name) || strings.Contains(value, "://")
	for _, m := range parameter.FindAllStringSubmatch(value, -1) {
		separator, swallowed := m[1], m[2]
		isPrefix := swallowed == "prefix" || swallowed == "lock_prefix"
		if isPrefix || IsParameter(swallowed) && !isFreeText && separator != "," {
			return afterSeparator(separator, swallowed)
		}
	}
	return nil
}

// BeforeEncoding is InParameter for a text that will be percent-encoded, and become part of the value.
func BeforeEncoding(name, text string) *Error {
	decoded, _ := escape.DecodePercent(text)
	switch {
	case !selectsLocks(name):
		return nil
	case strings.Contains(text, " #"):
		return &Error{Kind: "a comment", Char: "#"}
	case InPath(text) == nil && InPath(decoded) != nil: // the advice for a URL was applied to the variable
		return &Error{Kind: "percent-encoding, which would be encoded again", Char: "%"}
	}
	return InPath(text)
}

var (
	// variable has the forms of shells, Kubernetes, Azure Pipelines, Go's templates and manuals.
	variable = regexp.MustCompile(`\$[{(\[]\w*[})\]]?|\$[A-Za-z_]\w*|\{\{[\w.]*(\}\})?|<[A-Za-z][\w-]*>`)
	// printableVariable leaves out a default, and a $name that may be the end of a password.
	printableVariable = regexp.MustCompile(`^\$[A-Z_][A-Z\d_]*$|[})\]>]$`)
	windowsVariable   = regexp.MustCompile(`%[A-Z_][A-Z\d_]{2,}%`)

	// parameter matches a name after a separator. JSON encoders write '&' as \u0026.
	parameter    = regexp.MustCompile(`([?;&,？；＆]|\\u0026)([\w.-]+)=`)
	passwordName = regexp.MustCompile(`(?i)pass(word|wd|phrase|$)|pwd|secret`)
	// lastEscape matches a shell's backslash before the next separator, or an escaped line break,
	// but not a path of Windows.
	lastEscape = regexp.MustCompile(`^[^\\]*(\\r)?\\[nr]?$`)
)

func findVariable(s string) *Error {
	const kind = "an unreplaced variable"
	if found := windowsVariable.FindString(s); found != "" {
		if decoded, ok := escape.DecodePercent(s); !ok || !utf8.ValidString(decoded) {
			return &Error{Kind: kind, Char: "%", Text: found, undecodable: !ok}
		}
	}
	found := variable.FindString(s)
	switch {
	case found == "":
		return nil
	case printableVariable.MatchString(found):
		return &Error{Kind: kind, Char: found[:1], Text: found}
	case len(found) > 2 && found[1] == '{' && found[0] == '$':
		return &Error{Kind: kind, Char: "$", Text: found + cutShort}
	}
	return &Error{Kind: kind, Char: found[:1]}
}

func findCharacter(s string) *Error {
	for i, r := range s {
		_, size := utf8.DecodeRuneInString(s[i:])
		before, char, after := s[:i], s[i:i+size], s[i+size:]
		switch {
		case r == ' ' && before != "" && after != "":
		case r == utf8.RuneError:
			return &Error{Kind: "a character of another encoding", Char: char}
		case unicode.IsSpace(r):
			return &Error{Kind: "white space", Char: char}
		case isInvisible(r):
			return &Error{Kind: invisible, Char: char}
		case isQuote(r) && !isApostrophe(before, r, after):
			return &Error{Kind: "a quote", Char: char}
		}
	}
	return nil
}

// FindInvisible returns the first character of s that an editor does not show, or nil.
func FindInvisible(s string) *Error {
	for _, r := range s {
		if isInvisible(r) || r > unicode.MaxASCII && unicode.IsSpace(r) {
			return &Error{Kind: invisible, Char: string(r)}
		}
	}
	return nil
}

func isInvisible(r rune) bool {
	const blankBraille, embeddedObject = '\u2800', '\uFFFC'
	return r == blankBraille || r == embeddedObject ||
		unicode.In(r, unicode.Cc, unicode.Cf, unicode.Variation_Selector, unicode.Other_Default_Ignorable_Code_Point)
}

func isQuote(r rune) bool {
	return unicode.Is(unicode.Quotation_Mark, r) || strings.ContainsRune("`´′″", r)
}

// isApostrophe reports whether r is part of a word, as in /home/o'brien.
func isApostrophe(before string, r rune, after string) bool {
	previous, _ := utf8.DecodeLastRuneInString(before)
	next, _ := utf8.DecodeRuneInString(after)
	return (r == '\'' || r == '’') && unicode.IsLetter(previous) && unicode.IsLetter(next)
}

func findParameter(s string) *Error {
	for _, m := range parameter.FindAllStringSubmatch(s, -1) {
		separator, name := m[1], m[2]
		mayBeLabels := separator == "," || separator == "&" // as in env=prod,app=shop
		if !mayBeLabels || IsParameter(name) {
			return afterSeparator(separator, name)
		}
	}
	if strings.Contains(s, "?") {
		return &Error{Kind: "a second question mark", Char: "?"}
	}
	return nil
}

func afterSeparator(separator, name string) *Error {
	_, size := utf8.DecodeRuneInString(separator)
	typo := &Error{Kind: misplaced, Char: separator[:size]}
	if IsParameter(name) {
		typo.Text = separator + name + "="
	}
	return typo
}

func findEnding(s string) *Error {
	if lastEscape.MatchString(s) {
		return &Error{Kind: "a backslash at its end", Char: `\`}
	}
	if last, _ := utf8.DecodeLastRuneInString(s); strings.ContainsRune(";,&；，", last) {
		return &Error{Kind: "a separator at its end", Char: string(last)}
	}
	return nil
}
