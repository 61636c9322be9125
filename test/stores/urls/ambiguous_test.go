package urls

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/config"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// wantInvalid wants each way of opening a URL to refuse it with a text. Nothing listens on port 1, so
// an attempt to connect gives another error.
func wantInvalid(t *testing.T, url, want string) {
	t.Helper()
	ctx := expect.Context(t)
	url = strings.ReplaceAll(url, "HOST", "127.0.0.1:1")
	openEntry := func(e config.Entry) error {
		e.Purpose = config.Efficiency
		set, err := config.Config{Lockers: map[string]config.Entry{"a": e}}.Open(ctx)
		if err == nil {
			return set.Close()
		}
		return err
	}
	_, openErr := lock.Open(ctx, url)
	_, backendErr := lock.OpenBackend(ctx, url)
	for way, err := range map[string]error{
		"Open": openErr, "OpenBackend": backendErr,
		"start_if_down": openEntry(config.Entry{URL: config.Secret(url), StartIfDown: true}),
		"second_url":    openEntry(config.Entry{URL: "memory://ambiguous", SecondURL: config.Secret(url)}),
	} {
		if !errors.Is(err, lock.ErrInvalid) || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), expect.Secret) {
			t.Errorf("%s of %q: got %v, want ErrInvalid with %s, and without the password", way, url, err, want)
		}
	}
}

func TestOpen_TypoThatSelectsOtherLocks_IsRefused(t *testing.T) {
	t.Setenv("AWS_EC2_METADATA_DISABLED", "true")
	const server = "u:" + expect.Secret + "@HOST"
	for _, start := range []string{
		"redis://" + server + "?prefix=", "redis://" + server + "?sentinel=", "redlock://" + server + "?prefix=",
		"etcd://" + server + "/", "etcd://" + server + "?prefix=", "zookeeper://" + server + "/",
		"postgres://" + server + "/", "postgres://" + server + "/db?lock_prefix=", "postgres+table://" + server + "/db?prefix=",
		"mysql://" + server + "?prefix=", "mysql+table://" + server + "/",
		"mongodb://" + server + "/?serverSelectionTimeoutMS=10&collection=",
		"kubernetes://shop?kubeconfig=/no/such/file&prefix=",
		"s3://u:" + expect.Secret + "@bucket?endpoint=http://HOST&prefix=",
		"file://" + t.TempDir() + "/", "memory://?prefix=",
	} {
		for value, want := range map[string]string{"${STAGE}": "${STAGE}", `shop"`: `'"'`, "shop;": `";"`, "shop\u200b": `\u200b`} {
			wantInvalid(t, start+value, want)
		}
	}
}

func TestOpen_LoginWouldSelectTheLocks_IsRefused(t *testing.T) {
	t.Setenv("PGDATABASE", "")
	for _, url := range []string{"postgres://app@HOST", "postgresql://app@HOST/?dbname=", "postgres+table://app@HOST/?sslmode=disable"} {
		wantInvalid(t, url, "to keep today's locks, add the user's name as the database")
	}

	kubeconfig := filepath.Join(t.TempDir(), "kubeconfig")
	expect.OK(t, os.WriteFile(kubeconfig, []byte(`{"current-context": "a", "contexts": [{"name": "a", "context": {"cluster": "a"}}],
		"clusters": [{"name": "a", "cluster": {"server": "http://127.0.0.1:1"}}]}`), 0o600))
	t.Setenv("KUBERNETES_SERVICE_HOST", "")
	wantInvalid(t, "kubernetes://?kubeconfig="+kubeconfig, "to keep today's locks, write kubernetes://default")
	wantOpen(t, "kubernetes://default?kubeconfig="+kubeconfig, "connection refused")
}

func TestOpen_PostgresDatabaseIsNamedElsewhere_SharesTheLocks(t *testing.T) {
	address := "postgres://postgres@" + testserver.NeedPostgres(t, testserver.PostgresOptions{Own: true}).Addr()
	holder, err := lock.Open(expect.Context(t), address+"/postgres")
	expect.OK(t, err)
	defer holder.Close()
	_, err = holder.Acquire(expect.Context(t), "n")
	expect.OK(t, err)
	for query, variable := range map[string]string{"?dbname=postgres": "", "": "postgres"} {
		t.Setenv("PGDATABASE", variable)
		l, err := lock.Open(expect.Context(t), address+query)
		expect.OK(t, err)
		if _, err := l.TryAcquire(expect.Context(t), "n"); !errors.Is(err, lock.ErrHeld) {
			t.Errorf("%q with PGDATABASE=%s: got %v, want ErrHeld", query, variable, err)
		}
		expect.OK(t, l.Close())
	}
}
