package private

import (
	"fmt"
	"slices"
	"strings"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/engine/settings"
)

// HoldParams returns the URL parameters that change how long a lock or a wait lasts. bench and torture
// decide that themselves.
func HoldParams() (names []string) {
	for _, p := range settings.Params {
		if p.ChangesHold {
			names = append(names, p.Name)
		}
	}
	return names
}

// ValidateParams returns the error of lock.Open for a mistake in the Locker's parameters in url.
func ValidateParams(url string) error {
	if _, err := OptionsOf(url, nil); err != nil {
		return fmt.Errorf("open: %w", err)
	}
	return nil
}

// WithoutParams validates the Locker's parameters in url, and removes the named ones.
func WithoutParams(url string, names ...string) (string, error) {
	if err := ValidateParams(url); err != nil {
		return "", err
	}
	base, query, _ := strings.Cut(driver.TrimURL(url), "?")
	kept := slices.DeleteFunc(strings.Split(query, "&"), func(param string) bool {
		name, _, _ := strings.Cut(param, "=")
		return slices.Contains(names, name)
	})
	return strings.TrimSuffix(base+"?"+strings.Join(kept, "&"), "?"), nil
}
