package driver

import (
	"errors"
	"regexp"
	"strings"

	"github.com/interlock-go/lock/internal/base/escape"
)

// login is what stands before an '@', decoded.
type login struct {
	user, password string
	hasPassword    bool
}

// Login returns the decoded user and password for Hosts[i]. They differ between hosts only in a URL
// for Redlock's independent servers, which lists them as MySQL's Connector/J does:
//
//	redlock://app:first@h1,app:second@h2,:third@h3
//
// Either every host has a login, or only the first, which then applies to all. ":@h4" has an empty one.
func (u *URL) Login(i int) (user, password string) {
	l := u.firstLogin()
	if logins := u.inner().logins; i < len(logins) {
		l = logins[i]
	}
	return l.user, l.password
}

func (u *URL) firstLogin() login {
	return login{user: u.User, password: u.inner().password, hasPassword: u.inner().hasPassword}
}

const loginForEach = "redlock://user:password@h1,user:password@h2,user:password@h3"

func isRedlock(scheme string) bool { return scheme == "redlock" || scheme == "redlocks" }

// serverWithLogin is strict, so that a password with a raw '@' is not taken for a host.
var serverWithLogin = regexp.MustCompile(`^[^@]*:[^@]*@[^@%][^@]*$`)

// parseLogins returns the authority without its logins.
func (u *URL) parseLogins(authority string) (hosts string, _ error) {
	servers := []string{authority}
	n := strings.Count(authority, "@")
	switch {
	case n == 0:
		return authority, nil
	case n > 1 && !isRedlock(u.Scheme):
		return "", errors.New("more than one '@': " + notEncoded + "%40")
	case n > 1:
		servers = strings.Split(authority, ",")
	}
	var logins []login
	for i, server := range servers {
		if n > 1 && !serverWithLogin.MatchString(server) {
			return "", errors.New("more than one '@', but not one login for each host, as in " + loginForEach +
				"; in a user name or a password, write '@' as %40 and ',' as %2C")
		}
		userinfo, host, _ := strings.Cut(server, "@")
		l, err := parseLogin(userinfo)
		if err != nil {
			return "", err
		}
		logins = append(logins, l)
		servers[i] = host
	}
	u.User = logins[0].user
	u.inner().password = logins[0].password
	u.inner().hasPassword = logins[0].hasPassword
	if len(logins) > 1 {
		u.inner().logins = logins
	}
	return strings.Join(servers, ","), nil
}

var validUserinfo = regexp.MustCompile(`^[\w.~!$&'()*+,;=:%-]*$`).MatchString

func parseLogin(userinfo string) (login, error) {
	if placeholder.MatchString(userinfo) {
		return login{}, errors.New("the user name or the password is a placeholder: replace it, or percent-encode it if it is meant")
	}
	user, password, hasPassword := strings.Cut(userinfo, ":")
	user, okUser := escape.DecodePercent(user)
	password, okPassword := escape.DecodePercent(password)
	if !okUser || !okPassword {
		return login{}, errors.New("the user name or the password has invalid percent-encoding: write '%' as %25")
	}
	return login{user: user, password: password, hasPassword: hasPassword}, nil
}

// prefix returns what a printed URL has before the host, without the password.
func (l login) prefix() string {
	user := escape.Percent(l.user, "-._~!$&'()*+;=")
	switch {
	case l.hasPassword:
		return user + ":" + redacted + "@"
	case user != "":
		return user + "@"
	}
	return ""
}

// loginPasswords returns the passwords before the hosts that are not empty.
func (u *URL) loginPasswords() (all []string) {
	for i := range max(len(u.inner().logins), 1) {
		if _, password := u.Login(i); password != "" {
			all = append(all, password)
		}
	}
	return all
}
