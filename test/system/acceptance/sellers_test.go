//go:build unix

package acceptance

import (
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/interlock-go/lock/fence"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/test/internal/catalog"
)

// newDatabase returns the URL of an empty database for an application on this store.
func (d *deployment) newDatabase(t *testing.T, application string) string {
	user := application + "_" + strings.ReplaceAll(d.Name, "-", "_")
	catalog.ExecSQL(t, "pgx", d.database.URL(), "CREATE ROLE "+user+" LOGIN", "CREATE DATABASE "+user+" OWNER "+user).Close()
	return "postgres://" + user + "@" + d.database.Addr() + "/" + user
}

// inventoryExample changes only the example's URLs, and has eight processes order five lamps.
func inventoryExample(t *testing.T, d *deployment) {
	w := newWorkspace(t, d.URL)
	url := d.FencedURL
	if url == "" {
		url = d.URL
	}
	config := regexp.MustCompile(`url: .*`).ReplaceAllLiteralString(readFile(t, "../../../examples/inventory/locks.yaml"), `url: "`+url+`"`)
	w.env = append(w.env, "DATABASE_URL="+d.newDatabase(t, "inventory"), "LOCKS_FILE="+writeFile(t, filepath.Join(w.dir, "locks.yaml"), config, 0o600))
	run := func(args string) *process { return w.shell(`"$0" `+args, inventory) }
	bursts.do(func() {
		run("migrate").exits(0)
		if d.FencedURL == "" {
			run("restock lamp 5").exits(1).prints("token")
			return
		}
		run("restock lamp 5").exits(0)
		refused := 0
		for _, p := range replicate(8, "order", func(name string) *process { return run("reserve lamp 1 " + name) }) {
			refused += strings.Count(p.exits(0, 1).output(), "out of stock")
		}
		if run("report lamp").exits(0).prints("0 available, 5 reserved"); refused != 3 {
			t.Errorf("%d of 8 orders for 5 lamps were refused", refused)
		}
	})
}

// TestFiftySellersOnOnePostgres keeps locks and stock in one server with 100 connections.
func TestFiftySellersOnOnePostgres(t *testing.T) {
	server := testserver.NeedPostgres(t, testserver.PostgresOptions{Stock: true})
	catalog.ExecSQL(t, "pgx", server.URL(), "CREATE ROLE shop LOGIN", "CREATE DATABASE shop OWNER shop")
	url := "postgres://shop@" + server.Addr() + "/shop"
	fiftySellers(t, url, url)
	fiftySellers(t, strings.Replace(url, "://", "+table://", 1), url)
}

// TestFiftySellersBehindPgBouncer sends locks and sales through ten server connections.
func TestFiftySellersBehindPgBouncer(t *testing.T) {
	server := testserver.NeedPostgres(t, testserver.PostgresOptions{Stock: true})
	url := testserver.NeedPgBouncer(t, server, "transaction", "default_pool_size=10").URL()
	fiftySellers(t, strings.Replace(url, "://", "+table://", 1), url+"&default_query_exec_mode=exec")
}

func fiftySellers(t *testing.T, lockURL, databaseURL string) {
	const sellers = 50
	db := catalog.ExecSQL(t, "pgx", databaseURL, "DROP TABLE IF EXISTS shelf, interlock_fence", "CREATE TABLE shelf AS SELECT 1000 AS stock, 0 AS sold")
	defer db.Close()
	must(t, fence.Postgres.Migrate(bounded(t), db))
	w := newWorkspace(t, lockURL)
	w.env = append(w.env, "DATABASE_URL="+databaseURL)
	all := replicate(sellers, "seller", func(name string) *process { return w.service("sell", name) })
	for _, p := range all {
		p.prints("ready")
	}
	w.openGate() // until now the first seller has kept the others waiting
	succeed(all)
	var stock, sold int
	must(t, db.QueryRowContext(bounded(t), "SELECT stock, sold FROM shelf").Scan(&stock, &sold))
	if sold != 2*sellers || stock != 1000-sold {
		t.Errorf("%d of %d sales were made, and %d of 1000 items are left", sold, 2*sellers, stock)
	}
}
