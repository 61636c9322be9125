package leasetable

import (
	"context"
	"errors"
	"slices"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/storekit/checkup"
	"github.com/interlock-go/lock/internal/storekit/webroles"
)

var _ checkup.Patient = (*Store)(nil)

// Warnings implements [driver.Warner].
func (s *Store) Warnings() []string { return checkup.Warnings(s.table.pool.URLFindings) }

// Checkup checks the server and the table for "interlock doctor". It changes nothing.
func (s *Store) Checkup(ctx context.Context) ([]checkup.Finding, error) {
	t := s.table
	all := slices.Clone(t.pool.URLFindings)
	switch {
	case t.readOnly:
		all = append(all, checkup.Finding{Grave: true, What: "the server is read-only or a replica", Why: "locks cannot be acquired", Mend: "point the URL at the primary"})
	case t.missing:
		all = append(all, checkup.Finding{
			What: "table " + t.quoted + " is missing, or this user may not read it",
			Why:  "the first Locker creates it if the user has that right, and fails otherwise", Mend: t.remedy(),
		})
	default:
		if err := t.checkRights(ctx); errors.Is(err, ErrNoTable) {
			all = append(all, checkup.Finding{Grave: true, What: "this user may not write to table " + t.quoted, Why: "locks cannot be acquired", Mend: t.remedy()})
		} else if err != nil {
			return nil, err
		}
	}
	if t.volatile != "" {
		all = append(all, checkup.Finding{
			Grave: true, What: t.volatile, Why: "a crash can lose held locks, and tokens then depend on the clock alone",
			Mend: "make the database flush every commit: see docs/backends/sqltable.md",
		})
	}
	all = append(all, t.checkRisks(ctx)...)
	if t.hasWebRoles {
		revokes, err := t.query(ctx, scanOne[string], webroles.OpenTables)
		if err != nil {
			return all, err
		}
		for _, revoke := range revokes {
			all = append(all, webroles.Finding(revoke))
		}
	}
	neighbors, err := t.query(ctx, scanOne[int64], t.dialect.neighbors, t.name.schema, t.name.table)
	if err != nil {
		return all, err
	}
	if len(neighbors) > 0 && neighbors[0] > 0 {
		all = append(all, checkup.Unchecked(
			"whether a migration tool manages schema "+t.name.schema+", which has other data beside the locks",
			"such a tool may refuse to run, or drop "+t.name.table+", which frees held locks",
			"give the locks a schema or database of their own, as with table=locks.lease, or exclude them in the tool. To move a running service, see docs/migrating.md"))
	}
	trip, err := checkup.Trip(func() error { return t.execWithRetry(ctx, "SELECT 1") })
	return append(all, checkup.Slow(trip, lock.DefaultTTL)...), err
}

const tornPages = "a power cut can corrupt the table, unless the storage writes pages atomically, as ZFS, Aurora and Neon do"

// risks lists the settings that only doctor checks, each with the condition that detects it.
var risks = []struct {
	dialect   *Dialect
	condition string
	finding   checkup.Finding
}{
	{Postgres, "current_setting('synchronous_commit') = 'local' AND current_setting('synchronous_standby_names') <> ''", checkup.Finding{
		Grave: true, What: "synchronous_commit is local", Why: "locks do not wait for the synchronous standby, so a failover can give a lock two holders",
		Mend: "as the Locker's role, run: ALTER ROLE CURRENT_USER SET synchronous_commit = on",
	}},
	{Postgres, "current_setting('full_page_writes') = 'off'", checkup.Finding{Note: true, What: "full_page_writes is off", Why: tornPages, Mend: "on other storage, turn it on"}},
	{MySQL, "CONCAT(@@innodb_doublewrite) IN ('0', 'OFF', 'DETECT_ONLY')", checkup.Finding{Note: true, What: "innodb_doublewrite is not ON", Why: tornPages, Mend: "on other storage, turn it on"}},
}

// checkRisks ignores errors, since a compatible server may lack a setting.
func (t *table) checkRisks(ctx context.Context) (all []checkup.Finding) {
	for _, r := range risks {
		if r.dialect != t.dialect {
			continue
		}
		if found, _ := t.holds(ctx, r.condition); found {
			all = append(all, r.finding)
		}
	}
	return all
}
