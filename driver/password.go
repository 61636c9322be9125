package driver

import (
	"errors"
	"fmt"
	"regexp"
	"strings"

	"github.com/interlock-go/lock/internal/base/urltypo"
)

var (
	loginRefused  = regexp.MustCompile(`user (or|and) password|Error 1045\b|auth error`) // the last two are MySQL's and MongoDB's
	wholeVariable = regexp.MustCompile(`^\$[{(]?[A-Z_][A-Z0-9_]*[})]?$`)
)

// explainPassword adds the likely cause to the error of a refused login. No error shows a password,
// so the user cannot see such a slip.
func explainPassword(err error, u *URL) error {
	if errors.Is(err, ErrInvalid) || !loginRefused.MatchString(err.Error()) {
		return err
	}
	all := u.passwords()
	if len(all) == 0 {
		return fmt.Errorf("%w (the URL has no password)", err)
	}
	for _, password := range all {
		if slip := passwordSlip(password); slip != "" {
			return fmt.Errorf("%w (the password %s)", err, slip)
		}
	}
	return err
}

// passwords returns the URL's passwords that are not empty.
func (u *URL) passwords() []string {
	all := u.loginPasswords()
	for _, p := range u.inner().params {
		if p.secret && p.value != "" && strings.Contains(strings.ToLower(p.name), "pass") {
			all = append(all, p.value)
		}
	}
	return all
}

func passwordSlip(password string) string {
	isBetween := func(quote string) bool {
		return strings.HasPrefix(password, quote) && strings.HasSuffix(password, quote)
	}
	switch {
	case strings.TrimSpace(password) != password:
		return "begins or ends with a space or a line break: check its file or variable"
	case urltypo.FindInvisible(password) != nil:
		return "has an invisible character: check its file or variable"
	case isBetween(`"`), isBetween(`'`):
		return "includes quotes around it: check its file or variable"
	case wholeVariable.MatchString(password):
		return "looks like an unreplaced variable: only a config file replaces variables, and only ${NAME}"
	}
	return ""
}
