package pgtable

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/urltypo"
	"github.com/interlock-go/lock/internal/storekit/checkup"
	"github.com/interlock-go/lock/internal/stores/leasetable"
	"github.com/interlock-go/lock/postgres/internal/pgerr"
	"github.com/interlock-go/lock/postgres/internal/pgurl"
)

// errIgnoredSchema keeps one tenant's job from counting as done because another tenant has run it.
var errIgnoredSchema = fmt.Errorf("%w: URL: it selects a schema (search_path), but the lock table would be public.interlock_lease, "+
	"so all schemas would share their locks and job records: add table=SCHEMA.interlock_lease or prefix=NAME; %s",
	lock.ErrInvalid, urltypo.KeepLocks("add table=public.interlock_lease"))

// tableURL is a parsed postgres+table:// URL.
type tableURL struct {
	options  leasetable.Options
	config   *pgxpool.Config
	role     string
	findings []checkup.Finding
}

// OpenURL returns the store of a URL.
func OpenURL(ctx context.Context, u *driver.URL) (driver.Store, error) {
	o := leasetable.ReadURL(u)
	settings := pgurl.Read(u)
	if err := u.Check(); err != nil {
		return nil, err
	}
	config, err := settings.PoolConfig()
	if err != nil {
		return nil, fmt.Errorf("%w: URL: %w", lock.ErrInvalid, err)
	}
	login := &config.ConnConfig.Config
	usesDefaults := o.Table == "" && o.Prefix == ""
	if usesDefaults && settings.NamesSchema(login) {
		return nil, errIgnoredSchema
	}
	t := &tableURL{options: o, config: config, role: settings.Role()}
	s, err := t.open(ctx)
	if cause := settings.PassfileError(login); cause != nil && pgerr.IsLoginFailure(err) {
		return nil, fmt.Errorf("login failed without a password: %w", cause)
	}
	return s, err
}

// open acts as the URL's role if the table is missing, or the login itself may not use it. The role
// then owns a new table, so that its other logins can use it. If the server or a pooler refuses the
// role, the login creates the table.
func (t *tableURL) open(ctx context.Context) (driver.Store, error) {
	open := func(config *pgxpool.Config, mustExist bool) (driver.Store, error) {
		source := tableSource(ctx, config)
		source.URLFindings = t.findings
		source.MustExist = mustExist
		return leasetable.Open(ctx, source, leasetable.Postgres, t.options)
	}
	s, err := open(t.config, t.role != "")
	if t.role == "" || !errors.Is(err, leasetable.ErrNoTable) {
		return s, err
	}
	s, roleErr := open(withRole(t.config, t.role), false)
	if roleErr == nil || errors.Is(roleErr, lock.ErrUnavailable) {
		return s, roleErr
	}
	t.findings = append(t.findings, checkup.Finding{
		What: "a new lock table belongs to the login, because the URL's role cannot create it (" + roleErr.Error() + ")",
		Why:  "the role's other logins are refused", Mend: "have an administrator give it to the role with ALTER TABLE … OWNER TO",
	})
	s, err = open(t.config, false)
	switch {
	case !errors.Is(err, leasetable.ErrNoTable):
		return s, err
	case errors.Is(roleErr, leasetable.ErrNoTable):
		return nil, roleErr // it advises a GRANT to the role, which covers all its logins
	}
	return nil, fmt.Errorf("%w (as the URL's role: %v)", err, roleErr)
}

// withRole sets the role at the login. Behind a transaction pooler, SET ROLE would affect other clients.
func withRole(config *pgxpool.Config, role string) *pgxpool.Config {
	asRole := config.Copy()
	asRole.BeforeConnect = func(ctx context.Context, c *pgx.ConnConfig) error {
		err := config.BeforeConnect(ctx, c)
		c.RuntimeParams["role"] = role
		return err
	}
	return asRole
}
