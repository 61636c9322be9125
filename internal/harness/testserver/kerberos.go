package testserver

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock/internal/harness/child"
)

// KerberosRealm is the realm of every [KDC].
const KerberosRealm = "INTERLOCK.TEST"

// KDC is a server of MIT Kerberos. Its principals require pre-authentication.
type KDC struct {
	*Member
	Config string // the path of a krb5.conf that names this KDC, and forbids DNS lookups
}

// kerberosConfig serves as krb5.conf and as kdc.conf.
const kerberosConfig = `[libdefaults]
default_realm = %[1]s
dns_lookup_kdc = false
dns_lookup_realm = false
dns_canonicalize_hostname = false
qualify_shortname = ""
rdns = false
udp_preference_limit = 1

[realms]
%[1]s = {
	kdc = %[2]s
	kdc_listen = ""
	kdc_tcp_listen = %[2]s
	database_name = %[3]s/principals
	key_stash_file = %[3]s/stash
	default_principal_flags = +preauth
	max_life = %[4]ds
}

[logging]
kdc = STDERR
`

// NeedKDC starts a KDC, and ends it with the test. Its tickets last for lifetime, or 10 hours if that is 0.
func NeedKDC(t testing.TB, lifetime time.Duration) *KDC {
	t.Helper()
	k, err := retryPorts(t.Context(), startTimeout, cmp.Or(lifetime, 10*time.Hour), startKDC)
	if err != nil {
		skipOrFail(t, "kerberos", "install krb5-kdc and krb5-admin-server", err)
	}
	endWith(t, Members{k.Member}.Stop)
	return k
}

func kerberosProgram(name string) (string, error) {
	if try, err := ways(); err == nil && !slices.Contains(try, wayProcess) {
		return "", unavailable("INTERLOCK_SERVERS allows no local program")
	}
	for _, candidate := range []string{name, "/usr/sbin/" + name} {
		if path, err := exec.LookPath(candidate); err == nil {
			return path, nil
		}
	}
	return "", unavailable("%s is not on PATH", name)
}

func startKDC(ctx context.Context, lifetime time.Duration) (_ *KDC, err error) {
	path, err := kerberosProgram("krb5kdc")
	if err != nil {
		return nil, err
	}
	port, err := freePort(ctx, false)
	if err != nil {
		return nil, err
	}
	dir, err := os.MkdirTemp("", "interlock-kdc-")
	if err != nil {
		return nil, err
	}
	k := &KDC{Config: filepath.Join(dir, "krb5.conf")}
	h := &process{tempDir: dir, Server: child.Server{Path: path, Args: []string{"-n"}, Env: k.env(), Dir: dir, LogFile: filepath.Join(dir, "log")}}
	defer func() {
		if err != nil {
			err = errors.Join(err, h.stop(), h.dispose())
		}
	}()
	k.Member = &Member{addr: loopback(port), dir: dir, host: h, probe: func(ctx context.Context, addr string) error {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
		if err != nil {
			return err
		}
		return conn.Close()
	}}
	if err := os.WriteFile(k.Config, fmt.Appendf(nil, kerberosConfig, KerberosRealm, k.addr, dir, lifetime/time.Second), 0o600); err != nil {
		return nil, err
	}
	if err := k.Run(ctx, "kdb5_util", "create", "-s", "-P", "master password"); err != nil {
		return nil, err
	}
	if err := h.Start(); err != nil {
		return nil, err
	}
	return k, k.awaitUp(ctx)
}

func (k *KDC) env() []string {
	return []string{"KRB5_CONFIG=" + k.Config, "KRB5_KDC_PROFILE=" + os.DevNull, "KRB5CCNAME=FILE:" + k.Config + ".ccache"}
}

// Run runs a program of MIT Kerberos, such as kinit or kadmin.local, for this realm.
func (k *KDC) Run(ctx context.Context, program string, args ...string) error {
	path, err := kerberosProgram(program)
	if err != nil {
		return err
	}
	cmd := exec.CommandContext(ctx, path, args...)
	cmd.Env = append(os.Environ(), k.env()...)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", program, err, out)
	}
	return nil
}

// Keytab creates a principal or gives it a new key, and returns the path of a keytab with only that
// key. The path is the same each time.
func (k *KDC) Keytab(ctx context.Context, principal string) (string, error) {
	path := filepath.Join(k.dir, strings.ReplaceAll(principal, "/", "_")+".keytab")
	if _, err := os.Stat(path); err != nil {
		if err := k.Run(ctx, "kadmin.local", "addprinc", "-randkey", principal); err != nil {
			return "", err
		}
	}
	if err := k.Run(ctx, "kadmin.local", "ktadd", "-k", path+".new", principal); err != nil {
		return "", err
	}
	return path, os.Rename(path+".new", path)
}
