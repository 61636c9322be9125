package sqltest

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/fence"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func TestShop_Postgres(t *testing.T) {
	t.Parallel()
	s, p := sharedPostgres(t)
	s.dsn = p.URL()
	for _, level := range isolationLevels {
		s.postgresAt(level).run(t, level, shopKeepsExactStock)
	}
	s.dsn = testserver.NeedPgBouncer(t, p, "transaction").URL() + "&default_query_exec_mode=exec"
	s.run(t, "PgBouncer", shopKeepsExactStock)
}

func TestShop_MariaDB(t *testing.T)     { shopOnMySQL(t, testserver.MariaDBOptions{}) }
func TestShop_MySQL_Extra(t *testing.T) { shopOnMySQL(t, testserver.MariaDBOptions{MySQL: true}) }

func shopOnMySQL(t *testing.T, o testserver.MariaDBOptions) {
	t.Parallel()
	s := sharedMySQL(t, o)
	s.dsn = strings.Replace(s.dsn, "app@", "root@", 1)
	shopKeepsExactStock(t, s)
}

// shop has no locks: each order takes the next token, as if every holder had stalled past its TTL.
// An order reads in one transaction and writes in a second, so only the fence keeps the counts exact.
type shop struct {
	db        *sql.DB
	names     []string
	lastToken atomic.Int64
	sold      [24]atomic.Int64
}

func (s *shop) order(ctx context.Context, d fence.SQL, articles []int, oneByOne bool) error {
	token := lock.Token(s.lastToken.Add(1))
	var names []string
	for _, id := range articles {
		names = append(names, s.names[id])
	}
	forEach := func(step func(tx *sql.Tx, id int) error) error {
		steps := func(tx *sql.Tx) error {
			for _, id := range articles {
				if err := step(tx, id); err != nil {
					return err
				}
			}
			return nil
		}
		if !oneByOne {
			return d.WriteAll(ctx, s.db, tokensFor(names, token), steps)
		}
		return d.Write(ctx, s.db, names[0], token, func(tx *sql.Tx) error {
			for _, name := range names[1:] {
				if err := d.Check(ctx, tx, name, token); err != nil {
					return err
				}
			}
			return steps(tx)
		})
	}
	seen := make([]int, len(s.names))
	if err := forEach(func(tx *sql.Tx, id int) error {
		return tx.QueryRowContext(ctx, fmt.Sprint("SELECT n FROM sales WHERE id = ", id)).Scan(&seen[id])
	}); err != nil {
		return err
	}
	if err := forEach(func(tx *sql.Tx, id int) error {
		return openTx{sql: tx}.exec(ctx, fmt.Sprintf("UPDATE sales SET n = %d WHERE id = %d", seen[id]+1, id))
	}); err != nil {
		return err
	}
	for _, id := range articles {
		s.sold[id].Add(1)
	}
	return nil
}

func shopKeepsExactStock(t *testing.T, server sharedServer) {
	const buyers = 6
	s, ctx := &shop{db: connect(t, server.driver, server.dsn)}, expect.Context(t)
	s.db.SetMaxIdleConns(buyers)
	s.names = newCart(len(s.sold))
	exec(t, s.db, "CREATE TABLE sales (id int PRIMARY KEY, n int)")
	defer exec(t, s.db, "DROP TABLE sales")
	for id := range s.names {
		exec(t, s.db, fmt.Sprintf("INSERT INTO sales VALUES (%d, 0)", id))
	}
	must(t, server.dialect.WriteAll(ctx, s.db, tokensFor(s.names, 1), noWrite))

	var accepted, stale atomic.Int64
	must(t, startCalls(buyers, func(buyer int) error {
		random := rand.New(rand.NewPCG(uint64(buyer), 0))
		d := server.dialect.IdleTimeout(time.Duration(buyer%3) * time.Hour) // with 0, it takes no advisory locks
		for range 20 {
			articles := random.Perm(len(s.names))[:[]int{1, 1, 2, 3, 5, 20}[random.IntN(6)]]
			slices.Sort(articles)
			switch err := s.order(ctx, d, articles, random.IntN(3) == 0); {
			case err == nil:
				accepted.Add(1)
			case errors.Is(err, fence.ErrStale):
				stale.Add(1)
			case !strings.Contains(err.Error(), "could not serialize"):
				return err
			}
		}
		return nil
	})())
	if accepted.Load() == 0 || stale.Load() == 0 {
		t.Errorf("%d orders were accepted and %d were stale, want some of each", accepted.Load(), stale.Load())
	}
	for id := range s.sold {
		var n int64
		must(t, s.db.QueryRowContext(ctx, fmt.Sprint("SELECT n FROM sales WHERE id = ", id)).Scan(&n))
		if sold := s.sold[id].Load(); n != sold {
			t.Errorf("article %d was sold %d times, and the table shows %d", id, sold, n)
		}
	}
}
