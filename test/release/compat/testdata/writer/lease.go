package main

import (
	"context"
	"database/sql"

	"github.com/interlock-go/lock/driver"
	_ "github.com/interlock-go/lock/kubernetes"
	_ "github.com/interlock-go/lock/mysql"
	"github.com/interlock-go/lock/sqltable"
)

// The library has no URL for SQLite. This one is that of package catalog.
func init() {
	driver.Register(func(ctx context.Context, u *driver.URL) (driver.Store, error) {
		db, err := sql.Open("sqlite", "/"+u.Path+"?_pragma=busy_timeout(1000)")
		if err != nil {
			return nil, err
		}
		return sqltable.NewBackend(ctx, db, sqltable.SQLite, sqltable.Options{})
	}, "sqlite")
}
