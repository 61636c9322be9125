package driver

import (
	"regexp"
	"slices"
	"strings"

	"github.com/interlock-go/lock/internal/base/escape"
	"github.com/interlock-go/lock/internal/base/urltypo"
)

// pgx, go-redis and the MySQL driver accept characters in a password that a URL must have
// percent-encoded. This file encodes them where the URL has only one reading. It leaves the others,
// which the parser then refuses. So in a valid URL, '@' ends a login, and '?' begins the parameters.

// loginMarks need no encoding in a login.
const loginMarks = "_.~!$&'()*+,;=:%-"

var (
	// mysqlDSN matches a login before the MySQL driver's form of an address, and what follows it.
	mysqlDSN = regexp.MustCompile(`^(.*)@((?:tcp|unix)\([^)@]*\)(?:$|[/?].*$))`)
	// placeholder matches a login in which a template has a variable.
	placeholder = regexp.MustCompile(`\$\{[A-Za-z_]\w*\}|(^|:)(\$\{.*\}|\{\{.*\}\}|<[A-Za-z][\w-]*>)(:|$)`)
)

// escapeURL returns a URL that it has returned before unchanged.
func escapeURL(url string) string {
	scheme, rest, ok := strings.Cut(url, "://")
	if !ok || len(url) > maxURLLen || !strings.ContainsAny(rest, "@#") {
		return url
	}
	lower := strings.ToLower(scheme)
	isMySQL := strings.HasPrefix(lower, "mysql") || strings.HasPrefix(lower, "mariadb")
	var login string
	if m := mysqlDSN.FindStringSubmatch(rest); isMySQL && m != nil && !placeholder.MatchString(m[1]) {
		login, rest = escapeDSNLogin(m[1])+"@", m[2]
	}
	address, query := cutQuery(rest)
	if login == "" {
		address = escapeLogin(lower, address)
	}
	return scheme + "://" + login + address + escapeQuery(lower, query)
}

// escapeDSNLogin follows the MySQL driver, which decodes nothing, unless a part is validly encoded.
func escapeDSNLogin(login string) string {
	parts := strings.SplitN(login, ":", 2)
	for i, part := range parts {
		if _, ok := escape.DecodePercent(part); !ok || !validUserinfo(part) {
			parts[i] = escape.Percent(part, "")
		}
	}
	return strings.Join(parts, ":")
}

// cutQuery cuts what follows the scheme before the '?' of its parameters. Another '?' is part of a password.
func cutQuery(rest string) (address, query string) {
	start := 0
	for segment := range strings.SplitSeq(rest, "@") {
		hosts, params, found := strings.Cut(segment, "?")
		isLast := start+len(segment) == len(rest)
		mayBeQuery := strings.Contains(params, "=") && isAddress(hosts)
		if found && (isLast || mayBeQuery || slices.ContainsFunc(strings.Split(params, "&"), isKnownParameter)) {
			return rest[:start+len(hosts)], rest[start+len(hosts):]
		}
		start += len(segment) + len("@")
	}
	return rest, ""
}

func isKnownParameter(piece string) bool {
	name, _, ok := strings.Cut(strings.TrimPrefix(piece, "amp;"), "=")
	return ok && urltypo.IsParameter(name)
}

// isAddress reports whether s can stand between a URL's login and its parameters.
func isAddress(s string) bool {
	hosts, _, _ := strings.Cut(unwrapAddress(s), "/")
	return new(URL).parseHosts(hosts) == nil
}

// escapeLogin encodes what stands before the last '@' of address.
func escapeLogin(scheme, address string) string {
	at := strings.LastIndexByte(address, '@')
	if at < 0 {
		return address
	}
	login := address[:at]
	user, _, _ := strings.Cut(login, ":")
	mayHavePath := strings.Contains(login, "/")
	if mayHavePath || strings.Contains(user, "?") || strings.ContainsFunc(login, isBlank) || placeholder.MatchString(login) {
		return address
	}
	marks := loginMarks
	// If a Redlock URL lost a host to a password, it would have another quorum.
	if isRedlock(scheme) && strings.Contains(login, ",") || hasLoginForEach(address) {
		marks += "@[]"
	}
	return escape.Percent(login, marks) + address[at:]
}

// hasLoginForEach reports whether address reads as several hosts, each with its own login.
func hasLoginForEach(address string) bool {
	servers := strings.Split(address, ",")
	return len(servers) > 1 && !slices.ContainsFunc(servers, func(server string) bool {
		_, host, _ := strings.Cut(server, "@")
		return !serverWithLogin.MatchString(server) || !isAddress(host)
	})
}

// escapeQuery encodes the values of known parameters. Any other may be the end of a password.
func escapeQuery(scheme, query string) string {
	pieces := strings.Split(query, "&")
	for i, piece := range pieces {
		name, value, _ := strings.Cut(strings.TrimPrefix(piece, "?"), "=")
		if !isKnownParameter(name + "=") {
			continue
		}
		isPassword := strings.HasSuffix(name, "password")
		if mayHaveLogin := strings.Contains(value, ":"); isPassword || !mayHaveLogin {
			pieces[i] = strings.ReplaceAll(pieces[i], "@", "%40")
		}
		if isPassword && strings.HasPrefix(scheme, "postgres") { // libpq's URLs have no fragment
			pieces[i] = strings.ReplaceAll(pieces[i], "#", "%23")
		}
	}
	return strings.Join(pieces, "&")
}

func isBlank(r rune) bool { return r <= ' ' || r == 0x7f }
