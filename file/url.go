package file

import (
	"context"
	"path/filepath"
	"strings"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/storekit/urlparam"
)

func init() { driver.Register(open, "file") }

// foreign has the settings of the Go CDK and SQLite.
var foreign = urlparam.Table{
	urlparam.Ignore("no_tmp_dir metadata"),
	urlparam.RefuseUnless("create_dir", "true", "a missing directory is always created"),
	urlparam.Refuse("dir_file_mode", "create the directory with that mode yourself"),
	urlparam.Refuse("mode cache _pragma _journal* _busy_timeout _foreign_keys _fk _txlock", "file:// names a directory; for SQLite, pass your sql.DB to sqltable.New"),
}

// open is the Opener of file:// URLs.
func open(ctx context.Context, u *driver.URL) (driver.Store, error) {
	o, err := parseOptions(u)
	if err != nil {
		return nil, err
	}
	return NewBackend(ctx, o)
}

func parseOptions(u *driver.URL) (Options, error) {
	foreign.Read(u)
	path, prefix := u.Path, u.Str("prefix", "")
	if _, has := u.Password(); has || u.User != "" {
		u.Mistake("file URLs take no user or password")
	}
	if local := path != "" && strings.EqualFold(strings.Join(u.Hosts, ","), "localhost"); len(u.Hosts) > 0 && !local {
		u.Mistake("unexpected host or relative path %q; write the directory with three slashes, as in file:///var/lib/locks", u.Hosts[0])
	}
	if path != "" && !filepath.IsAbs(filepath.FromSlash(path)) { // C:/locks is absolute on Windows
		path = "/" + path
	}
	return Options{Dir: filepath.FromSlash(path), Prefix: prefix}, u.Check()
}
