package mysql

import (
	"cmp"
	"context"
	"database/sql"
	"fmt"
	"maps"
	"net"
	"time"

	client "github.com/go-sql-driver/mysql"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/storekit/dialer"
	"github.com/interlock-go/lock/internal/storekit/errclass"
	"github.com/interlock-go/lock/internal/storekit/urltls"
	"github.com/interlock-go/lock/internal/stores/leasetable"
)

func init() { driver.Register(openTable, "mysql+table", "mysqls+table", "mariadb+table") }

// tableConns is the most connections of a table store.
const tableConns = 8

// openTable opens the store of package sqltable.
func openTable(ctx context.Context, u *driver.URL) (driver.Store, error) {
	o := leasetable.ReadURL(u)
	config := lockConfig(configFromURL(u))
	if err := u.Check(); err != nil {
		return nil, err
	}
	// One round trip for each statement. All arguments are ASCII, so any collation is safe.
	config.InterpolateParams, config.Collation = true, ""
	params := map[string]string{}
	maps.Copy(params, config.Params)
	params["autocommit"], params["innodb_lock_wait_timeout"], config.Params = "1", "1", params
	if _, err := client.NewConnector(config); err != nil {
		return nil, fmt.Errorf("%w: URL: %w", lock.ErrInvalid, err)
	}
	urltls.LoadSystemCAs(ctx, tlsConfigOf(config))
	d := attachDialer(config, nil)
	return leasetable.Open(ctx, leasetable.Source{
		Size: tableConns, Dialer: d, Close: d.Close, Permanent: isPermanent,
		Connect:   func(ctx context.Context) (leasetable.Conn, error) { return connectTable(ctx, d, config) },
		OpenError: func(err error) error { return errclass.Classify(err, isSetupMistake) },
	}, leasetable.MySQL, o)
}

// connectTable tries the addresses of the host until one is writable. Whether the last will do is
// up to the store.
func connectTable(ctx context.Context, d *dialer.Dialer, config *client.Config) (leasetable.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	var addrs []string
	if host, _, err := net.SplitHostPort(config.Addr); err == nil && config.Net != "unix" {
		if _, err = d.Lookup(ctx, host); err != nil {
			return nil, fmt.Errorf("resolving the host: %w", err)
		}
		addrs = d.Addrs(config.Addr)
	}
	if len(addrs) < 2 {
		return loginForTable(ctx, config)
	}
	failed := login{name: config.Addr}
	for left := len(addrs) - 1; ; left-- {
		timeout := leasetable.AddressTimeout
		if left == 0 {
			timeout = connectTimeout
		}
		c, readOnly, err := loginAndCheck(ctx, config, timeout)
		if err == nil && !readOnly {
			return c, nil
		}
		dialer.Avoid(c.Net)
		failed.add(c.Net, err)
		outcome := cmp.Or(failed.verdict(addrs), err)
		if err == nil && (left > 0 || outcome != nil) {
			c.Release(true)
		}
		if left == 0 {
			return c, outcome
		}
	}
}

// loginAndCheck is loginForTable, and also reports whether the server is read-only.
func loginAndCheck(ctx context.Context, config *client.Config, timeout time.Duration) (c leasetable.SQLConn, readOnly bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if c, err = loginForTable(ctx, config); err != nil {
		return c, false, err
	}
	if err = c.Conn.QueryRowContext(ctx, "SELECT "+leasetable.MySQLReadOnly).Scan(&readOnly); err != nil {
		c.Release(true)
	}
	return c, readOnly, err
}

// loginForTable makes one connection. After an error only its field Net may be set.
func loginForTable(ctx context.Context, config *client.Config) (c leasetable.SQLConn, err error) {
	dial := config.DialFunc
	config = config.Clone()
	config.DialFunc = func(ctx context.Context, network, addr string) (_ net.Conn, err error) {
		c.Net, err = dial(ctx, network, addr)
		return c.Net, err
	}
	connector, err := client.NewConnector(config)
	if err != nil {
		return c, err
	}
	c.DB = sql.OpenDB(connector)
	if c.Conn, err = logIn(ctx, c.DB); err != nil {
		_ = c.DB.Close() // it has no connection
	}
	return c, err
}
