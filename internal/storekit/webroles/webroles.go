// Package webroles keeps our Postgres tables from the roles anon and authenticated. Supabase gives
// them to every client of its web API, with all rights on each new table in the schema public.
//
// Row-level security is no remedy: a second role of the service would then see no rows.
package webroles

import (
	"fmt"
	"strings"

	"github.com/interlock-go/lock/internal/storekit/checkup"
)

// roles selects those that exist. A service that logs in as one of them keeps its rights.
const roles = "SELECT to_regrole(n) AS id FROM unnest('{anon,authenticated}'::text[]) n WHERE to_regrole(n) IS NOT NULL AND n NOT IN (current_user, session_user)"

// Exist is true if the server has such a role. Otherwise a plain CREATE TABLE is enough, which needs no PL/pgSQL.
const Exist = "EXISTS (" + roles + ")"

// CreateClosed returns one statement that runs create, and revokes the roles' rights on its table.
func CreateClosed(create, table string) string {
	literal := "'" + strings.ReplaceAll(table, "'", "''") + "'"
	return fmt.Sprintf("DO $$ DECLARE r regrole; BEGIN %s; FOR r IN %s LOOP EXECUTE 'REVOKE ALL ON ' || %s || ' FROM ' || r; END LOOP; END $$", create, roles, literal)
}

// OpenTables selects, for each table of locks or tokens that such a role may use, the REVOKE that closes
// it. It knows those tables by their columns, since users may choose the names.
const OpenTables = `SELECT format('REVOKE ALL ON %I.%I FROM %s', n.nspname, c.relname,
		string_agg(r.id::text, ', ' ORDER BY r.id::text) || CASE WHEN has_table_privilege('public', c.oid, ` + anyRight + `) THEN ', PUBLIC' ELSE '' END)
	FROM (` + roles + `) r, pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
	WHERE c.relkind IN ('r', 'p') AND has_schema_privilege(r.id::oid, n.oid, 'USAGE') AND has_table_privilege(r.id::oid, c.oid, ` + anyRight + `)
		AND (c.relname IN ('interlock_fence', 'interlock_lease')
			OR ARRAY(SELECT attname::text FROM pg_catalog.pg_attribute WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped ORDER BY attnum)
				IN ('{resource,token}', '{name,version,keep_until,record}'))
	GROUP BY c.oid, n.nspname, c.relname ORDER BY 1`

const anyRight = "'SELECT, INSERT, UPDATE, DELETE, TRUNCATE'"

// Finding returns what doctor says of a row of OpenTables.
func Finding(revoke string) checkup.Finding {
	table, _, _ := strings.Cut(strings.TrimPrefix(revoke, "REVOKE ALL ON "), " FROM ")
	return checkup.Finding{
		Grave: true, What: "table " + table + " is open to the roles of Supabase's web API",
		Why: "any client of that API can read or change locks and fencing tokens", Mend: "as its owner, run: " + revoke,
	}
}
