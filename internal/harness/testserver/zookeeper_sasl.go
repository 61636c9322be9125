package testserver

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// ZooKeeperPrincipal is that of a ZooKeeper with a KDC.
const ZooKeeperPrincipal = "zookeeper/127.0.0.1"

// RequireSASL is the setting with which a ZooKeeper refuses clients without a SASL login.
const RequireSASL = "sessionRequireClientSASLAuth=true"

func (o ZooKeeperOptions) offersSASL() bool { return o.KDC != nil || o.DigestUsers != nil }

// jaasModule returns the members' login module, or "" without SASL.
func (o ZooKeeperOptions) jaasModule(ctx context.Context) (string, error) {
	switch {
	case o.KDC != nil:
		keytab, err := o.KDC.Keytab(ctx, ZooKeeperPrincipal)
		// A server that is no initiator starts without the KDC.
		return fmt.Sprintf("com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true storeKey=true isInitiator=false keyTab=%q principal=%q",
			keytab, ZooKeeperPrincipal+"@"+KerberosRealm), err
	case o.DigestUsers != nil:
		words := []string{"org.apache.zookeeper.server.auth.DigestLoginModule required"}
		for user, password := range o.DigestUsers {
			words = append(words, "user_"+user+"="+strconv.Quote(password))
		}
		return strings.Join(words, " "), nil
	}
	return "", nil
}

// saslFlags writes jaas.conf into a member's folder, and returns the flags with which Java uses it.
func (o ZooKeeperOptions) saslFlags(dir, module string) ([]string, error) {
	if module == "" {
		return nil, nil
	}
	file := filepath.Join(dir, "jaas.conf")
	flags := []string{
		"-Djava.security.auth.login.config=" + file, "-Dzookeeper.fips-mode=false",
		"-Dzookeeper.authProvider.sasl=org.apache.zookeeper.server.auth.SASLAuthenticationProvider",
	}
	if o.KDC != nil {
		flags = append(flags, "-Djava.security.krb5.conf="+o.KDC.Config)
	}
	return flags, os.WriteFile(file, []byte("Server { "+module+"; };\n"), 0o600)
}
