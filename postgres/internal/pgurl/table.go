package pgurl

import (
	"cmp"
	"regexp"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/interlock-go/lock/driver"
)

// Role returns the role that the URL's login is to act as, or "". Config does not set it.
func (s *Settings) Role() string { return s.role }

// NamesSchema reports whether the application's tables are meant to be in another schema than public.
func (s *Settings) NamesSchema(config *pgconn.Config) bool {
	path := cmp.Or(s.schema, config.RuntimeParams["search_path"], optionValue(config.RuntimeParams["options"], "search_path"))
	for schema := range strings.SplitSeq(path, ",") {
		if schema = strings.Trim(schema, `"' +`); schema != "" && schema != "$user" {
			return !strings.EqualFold(schema, "public")
		}
	}
	return false
}

var withoutSeparators = strings.NewReplacer("_", "", "-", "", ".", "")

// readRoleOrSchema reads a parameter if it is one of these, which are not sent to the server.
func (s *Settings) readRoleOrSchema(u *driver.URL, name string) {
	switch withoutSeparators.Replace(strings.ToLower(name)) {
	case "role":
		s.role = u.Str(name, "")
	case "schema", "currentschema":
		s.schema = u.Str(name, "")
	}
}

var escaped = regexp.MustCompile(`(?s)\\(.)`)

// optionValue returns the last value of a setting in libpq's options.
func optionValue(options, setting string) (value string) {
	for _, m := range option.FindAllStringSubmatch(formEncoded.Replace(options), -1) {
		if settingName(m[1]) == setting {
			_, value, _ = strings.Cut(m[0], "=")
		}
	}
	return escaped.ReplaceAllString(value, "$1")
}
