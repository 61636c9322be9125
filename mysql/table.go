package mysql

import (
	"context"
	"database/sql"
	"fmt"
	"maps"
	"net"

	client "github.com/go-sql-driver/mysql"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/storekit/errclass"
	"github.com/interlock-go/lock/internal/storekit/leasetable"
)

func init() { driver.Register(openTable, "mysql+table", "mysqls+table", "mariadb+table") }

// tableConns is the most connections of a table store.
const tableConns = 8

// openTable opens the store of package sqltable.
func openTable(ctx context.Context, u *driver.URL) (driver.Store, error) {
	o, config := leasetable.ReadURL(u), lockConfig(configFromURL(u))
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
	dialer := attachDialer(config, nil)
	return leasetable.Open(ctx, leasetable.Source{
		Size: tableConns, Close: dialer.Close, Permanent: isPermanent,
		Connect:   func(ctx context.Context) (leasetable.Conn, error) { return connectTable(ctx, config.Clone()) },
		OpenError: func(err error) error { return errclass.Classify(err, isSetupMistake) },
	}, leasetable.MySQL, o)
}

// connectTable makes one connection. It changes config.
func connectTable(ctx context.Context, config *client.Config) (leasetable.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	var c leasetable.SQLConn
	dial := config.DialFunc
	config.DialFunc = func(ctx context.Context, network, addr string) (_ net.Conn, err error) {
		c.Net, err = dial(ctx, network, addr)
		return c.Net, err
	}
	connector, err := client.NewConnector(config)
	if err != nil {
		return nil, err
	}
	c.DB = sql.OpenDB(connector)
	if c.Conn, err = c.DB.Conn(ctx); err != nil {
		_ = c.DB.Close() // it has no connection
		return nil, err
	}
	return c, nil
}
