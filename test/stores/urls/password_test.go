package urls

import (
	"errors"
	"net/url"
	"strings"
	"testing"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/test/internal/catalog"
)

func TestOpen_SlipInPassword_IsNamed(t *testing.T) {
	for _, store := range []string{"redis", "redlock", "etcd", "zookeeper", "postgres"} {
		t.Run(store, func(t *testing.T) {
			good := catalog.Named(store).Deploy(t, catalog.Options{}).URL
			u, err := driver.ParseURL(good)
			expect.OK(t, err)
			password, _ := u.Password()
			hints := map[string]string{
				password + " ":       "the password begins or ends with a space",
				password + "\n":      "the password begins or ends with a space",
				`"` + password + `"`: "the password includes quotes",
				"$LOCK_PASSWORD":     "the password looks like an unreplaced variable",
				password + "x":       "",
			}
			if store == "postgres" {
				hints[""] = "the URL has no password"
			}
			for typed, hint := range hints {
				_, err := lock.Open(expect.Context(t), strings.Replace(good, password, url.PathEscape(typed), 1))
				if !errors.Is(err, lock.ErrRefused) || strings.Contains(err.Error(), password) {
					t.Fatalf("%q: got %v, want ErrRefused without the password", typed, err)
				}
				hasHint := strings.Contains(err.Error(), "(the ")
				if hasHint != (hint != "") || !strings.Contains(err.Error(), hint) {
					t.Errorf("%q: got %v, want the hint %q", typed, err, hint)
				}
			}
		})
	}
}
