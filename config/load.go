package config

import (
	"errors"
	"fmt"
	"os"

	"github.com/interlock-go/lock/internal/storekit/configfile"
)

// Load reads a YAML or JSON file of up to 1 MB. It refuses unknown and repeated keys, and names
// their lines. It connects to no store: [lock.Config.Open] checks the URLs and the needs.
//
// In each value, Load replaces ${NAME} with that environment variable. An unset or empty one is
// an error, unless it is written ${NAME:-default}. A variable or its default is percent-encoded in
// a URL's user, its password and a parameter's value, and inserted unchanged elsewhere:
//
//	url: redis://app:${PASSWORD}@${HOST}?prefix=${STAGE:-dev}
//	second_url: ${NEW_URL:-}
//
// Write $${ for a literal ${. Any other $ stays, and so does a ${ in a variable's value.
//
// Errors match lock.ErrInvalid, and also fs.ErrNotExist if there is no such file. They quote no
// value of the file or the environment.
func Load(path string) (Config, error) {
	file, err := configfile.Read(path)
	if err != nil {
		return Config{}, fmt.Errorf("config: %w", err)
	}
	getenv := func(name string) (string, error) { return os.Getenv(name), nil }
	c := Config{Lockers: make(map[string]Entry)}
	errs := make([]error, len(file.Names))
	for i, name := range file.Names {
		c.Lockers[name], errs[i] = file.Entry(name, getenv)
	}
	if err := errors.Join(errs...); err != nil {
		return Config{}, fmt.Errorf("config: %w", err)
	}
	return c, nil
}
