//go:build unix

package sqltest

import (
	"cmp"
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/fence"
	"github.com/interlock-go/lock/fence/pgxfence"
	"github.com/interlock-go/lock/internal/harness/child"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/mongodb/mongofence"
)

const (
	holderVariable = "INTERLOCK_BUSY_HOLDER"
	frozenTTL      = 3 * time.Second
)

// busyHolder is a process whose writers all update one row, through one pool.
type busyHolder struct {
	Client  string `json:"client"` // pgx or mysql with database/sql, pgxfence or mongofence
	DSN     string `json:"dsn"`
	Call    string `json:"call"`
	Item    item   `json:"item"`
	Writers int    `json:"writers"`
	Recheck bool   `json:"recheck"` // the function calls Check again

	timeout time.Duration // of each call of its successor; 0 for none
}

// update changes the row in a fenced transaction, and calls work before it commits.
type update func(ctx context.Context, token lock.Token, work func()) error

// connect returns an update on a pool that is closed when ctx ends.
func (h busyHolder) connect(ctx context.Context) (update, error) {
	resource, statement := h.Item.resource(), fmt.Sprint("UPDATE counters SET n = n + 1 WHERE id = ", int64(h.Item))
	switch h.Client {
	case "mongofence":
		client, err := mongo.Connect(options.Client().ApplyURI(h.DSN))
		if err != nil {
			return nil, err
		}
		context.AfterFunc(ctx, func() { _ = client.Disconnect(ctx) })
		db := client.Database("frozen")
		return func(ctx context.Context, token lock.Token, work func()) error {
			return mongofence.Write(ctx, db, resource, token, func(ctx context.Context) error {
				_, err := db.Collection("counters").UpdateByID(ctx, resource, bson.M{"$inc": bson.M{"n": 1}}, options.UpdateOne().SetUpsert(true))
				return thenWork(err, work)
			})
		}, nil
	case "pgxfence":
		pool, err := pgxpool.New(ctx, fmt.Sprint(h.DSN, "&pool_max_conns=", h.Writers))
		if err != nil {
			return nil, err
		}
		context.AfterFunc(ctx, pool.Close)
		f := pgxfence.Fence{}.IdleTimeout(frozenTTL)
		return h.through(callsOn(pgxfence.Beginner(pool), f.Write, f.WriteShared, f.Check, f.CheckShared,
			func(ctx context.Context, inside func(pgx.Tx) error) error { return pgx.BeginFunc(ctx, pool, inside) }), statement), nil
	}
	db, err := sql.Open(h.Client, h.DSN)
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { _ = db.Close() })
	db.SetMaxOpenConns(h.Writers)
	db.SetMaxIdleConns(h.Writers)
	d := map[string]fence.SQL{"pgx": fence.Postgres, "mysql": fence.MySQL}[h.Client].IdleTimeout(frozenTTL)
	return h.through(callsOn(db, d.Write, d.WriteShared, d.Check, nil, nil), statement), nil
}

func (h busyHolder) through(calls fencedCalls, statement string) update {
	var raised atomic.Bool
	return func(ctx context.Context, token lock.Token, work func()) error {
		if h.Call == "CheckShared" && !raised.Load() {
			if err := calls["Write"](ctx, h.Item.resource(), token, writeNothing); err != nil {
				return err
			}
			raised.Store(true)
		}
		return calls[h.Call](ctx, h.Item.resource(), token, func(tx openTx) error {
			if h.Recheck {
				if err := tx.recheck["Check"](); err != nil {
					return err
				}
			}
			return thenWork(tx.exec(ctx, statement), work)
		})
	}
}

func thenWork(err error, work func()) error {
	if err == nil {
		work()
	}
	return err
}

func TestMain(m *testing.M) {
	spec := os.Getenv(holderVariable)
	if spec == "" {
		expect.LongTestsByName()
		m.Run()
		return
	}
	var h busyHolder
	if err := json.Unmarshal([]byte(spec), &h); err != nil {
		log.Fatal(err)
	}
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin)
		log.Fatal("the test has ended")
	}()
	if err := h.writeUntilStale(context.Background()); err != nil {
		log.Fatal(err)
	}
}

// writeUntilStale prints a line inside a transaction, once each writer has had its turn.
func (h busyHolder) writeUntilStale(ctx context.Context) error {
	write, err := h.connect(ctx)
	if err != nil {
		return err
	}
	if err := write(ctx, 5, func() {}); err != nil {
		return err
	}
	var started atomic.Int64
	var wg sync.WaitGroup
	for range h.Writers {
		wg.Go(func() {
			work := sync.OnceFunc(func() {
				if started.Add(1) == int64(h.Writers) {
					time.Sleep(200 * time.Millisecond) // the others queue meanwhile
					fmt.Println("busy")
					time.Sleep(time.Second)
				}
			})
			for !errors.Is(write(ctx, 5, work), fence.ErrStale) {
				time.Sleep(time.Millisecond)
			}
		})
	}
	wg.Wait()
	return nil
}

// repeatOnTimeout writes as a successor whose requests each have a deadline.
func (write update) repeatOnTimeout(ctx context.Context, timeout time.Duration) error {
	for {
		request, cancel := context.WithTimeout(ctx, timeout)
		err := write(request, 6, func() {})
		timedOut := err != nil && request.Err() != nil
		cancel()
		if !timedOut || ctx.Err() != nil {
			return err
		}
	}
}

// succeedFrozen stops the holder, and writes as its successor.
func succeedFrozen(t *testing.T, h busyHolder) {
	process := h.start(t)
	must(t, process.Stop())
	h.succeed(t, process)
}

// start returns once the holder is inside a transaction.
func (h busyHolder) start(t *testing.T) *child.Process {
	spec, err := json.Marshal(h)
	must(t, err)
	var busy atomic.Bool
	process, err := child.Start(child.Self(holderVariable+"="+string(spec)), func([]byte) bool { busy.Store(true); return true })
	must(t, err)
	t.Cleanup(process.Kill)
	expect.Within(t, 2*time.Minute, "a busy holder", busy.Load)
	return process
}

// succeed writes as the successor of the stopped process, and then resumes it.
func (h busyHolder) succeed(t *testing.T, process *child.Process) {
	write, err := h.connect(t.Context())
	must(t, err)
	time.Sleep(frozenTTL * 2 / 3) // the earliest that its lock can expire

	ctx, cancel := context.WithTimeout(t.Context(), 8*frozenTTL) // half of what 16 writers take in turn
	defer cancel()
	start := time.Now()
	for range 3 { // frozen writers may have queued behind the first
		must(t, write.repeatOnTimeout(ctx, cmp.Or(h.timeout, time.Hour)))
	}
	t.Logf("the successor waited %.1f s", time.Since(start).Seconds())

	must(t, process.Continue())
	select {
	case <-process.Ended():
		must(t, process.Wait())
	case <-expect.Context(t).Done():
		t.Errorf("the resumed writers did not all get ErrStale: %s", process.Output())
	}
}

func frozenWriters(t *testing.T, admin *sql.DB, holders map[string]busyHolder, counts ...int) {
	for _, writers := range counts {
		var wg sync.WaitGroup
		for name, h := range holders {
			h.Item, h.Writers = newItem(), writers
			if admin != nil {
				exec(t, admin, fmt.Sprintf("INSERT INTO counters VALUES (%d, 0)", h.Item))
			}
			wg.Go(func() { t.Run(fmt.Sprint(name, " by ", writers), func(t *testing.T) { succeedFrozen(t, h) }) })
			if writers > 16 { // the server has connections for only one such holder
				wg.Wait()
			}
		}
		wg.Wait()
	}
}

const countersSchema = "CREATE TABLE counters (id int PRIMARY KEY, n int)"

func frozenOnPostgres(t *testing.T, counts ...int) {
	p := testserver.NeedPostgres(t, testserver.PostgresOptions{Own: true, Settings: []string{"max_connections=400"}})
	admin := connect(t, "pgx", p.URL())
	exec(t, admin, "CREATE ROLE app LOGIN;"+countersSchema+";"+fence.Postgres.Schema()+"; GRANT SELECT, INSERT, UPDATE ON counters, interlock_fence TO app")
	dsn := "postgres://app@" + p.Addr() + "/postgres?sslmode=disable"
	holders := map[string]busyHolder{
		"Write":       {Client: "pgx", DSN: dsn, Call: "Write"},
		"WriteShared": {Client: "pgx", DSN: dsn, Call: "WriteShared"},
	}
	for _, call := range callNames {
		holders["pgxfence."+call] = busyHolder{Client: "pgxfence", DSN: dsn, Call: call}
		holders["short deadlines after "+call] = busyHolder{Client: "pgxfence", DSN: dsn, Call: call, timeout: time.Second}
	}
	frozenWriters(t, admin, holders, counts...)
	pooler, _, _ := strings.Cut(testserver.NeedPgBouncer(t, p, "transaction").URL(), "?")
	frozenWriters(t, admin, map[string]busyHolder{"PgBouncer": {Client: "pgx", DSN: pooler + "?default_query_exec_mode=exec", Call: "WriteShared"}}, 16)
	// These are twice as many writers as PgBouncer has connections.
	frozenWriters(t, admin, map[string]busyHolder{"PgBouncer Write": {Client: "pgx", DSN: pooler + "?default_query_exec_mode=exec", Call: "Write"}}, 40)
}

// The BEGINs of a frozen holder's early calls wait in PgBouncer, and then get its connections.
func frozenBehindSaturatedPooler(t *testing.T, connections int, serverTimeout time.Duration) {
	timeout := fmt.Sprint("idle_in_transaction_session_timeout=", serverTimeout.Milliseconds())
	p := testserver.NeedPostgres(t, testserver.PostgresOptions{Own: true, Settings: []string{timeout}})
	admin, ctx := connect(t, "pgx", p.URL()), expect.Context(t)
	exec(t, admin, countersSchema+";"+fence.Postgres.Schema())
	dsn := testserver.NeedPgBouncer(t, p, "transaction", fmt.Sprint("default_pool_size = ", connections)).URL() + "&default_query_exec_mode=exec"
	h := busyHolder{Client: "pgx", DSN: dsn, Call: "Write", Item: newItem(), Writers: 16}
	process := h.start(t)

	gate, err := admin.BeginTx(ctx, nil)
	must(t, err)
	defer gate.Rollback()
	_, err = gate.ExecContext(ctx, "SET LOCAL idle_in_transaction_session_timeout = 0; SELECT pg_advisory_xact_lock(1)")
	must(t, err)
	readers := connect(t, "pgx", dsn)
	wait := startCalls(connections, func(int) error {
		_, err := readers.ExecContext(ctx, "SELECT pg_advisory_xact_lock_shared(1)")
		return err
	})
	sharedServer{admin: admin, waiters: postgresWaiters}.awaitWaiters(t, connections)
	time.Sleep(2 * time.Second) // longer than the last call ran, so the early calls begin
	must(t, process.Stop())
	must(t, errors.Join(gate.Commit(), wait()))
	h.succeed(t, process)
}

func frozenOnMySQL(t *testing.T, o testserver.MariaDBOptions, counts ...int) {
	o.Args = []string{"--max-connections=400"}
	s := sharedMySQL(t, o)
	exec(t, s.admin, countersSchema)
	if o.MySQL {
		exec(t, s.admin, "GRANT SELECT, UPDATE ON counters TO app")
	}
	frozenWriters(t, s.admin, map[string]busyHolder{
		"Write":          {Client: "mysql", DSN: s.dsn, Call: "Write"},
		"Check in Write": {Client: "mysql", DSN: s.dsn, Call: "Write", Recheck: true},
		"WriteShared":    {Client: "mysql", DSN: s.dsn, Call: "WriteShared"},
	}, counts...)
}

func TestFrozenHolder(t *testing.T) {
	t.Parallel()
	t.Run("Postgres", func(t *testing.T) { frozenOnPostgres(t, 16) })
	t.Run("MariaDB", func(t *testing.T) { frozenOnMySQL(t, testserver.MariaDBOptions{}, 16) })
}

func TestFrozenHolder_SaturatedPgBouncer(t *testing.T) {
	t.Parallel()
	t.Run("more connections than early calls", func(t *testing.T) { frozenBehindSaturatedPooler(t, maxEarly+2, 0) })
	t.Run("the server has an idle timeout", func(t *testing.T) { frozenBehindSaturatedPooler(t, 5, frozenTTL) })
}

func TestFrozenHolder_Extra(t *testing.T) {
	counts := []int{1, 16, 160}
	t.Run("Postgres", func(t *testing.T) { frozenOnPostgres(t, counts...) })
	t.Run("MariaDB", func(t *testing.T) { frozenOnMySQL(t, testserver.MariaDBOptions{}, counts...) })
	t.Run("MySQL", func(t *testing.T) { frozenOnMySQL(t, testserver.MariaDBOptions{MySQL: true}, counts...) })
	t.Run("MongoDB", func(t *testing.T) {
		server := testserver.NeedMongoDB(t, testserver.MongoDBOptions{ReplicaSet: true, NoLogin: true})
		frozenWriters(t, nil, map[string]busyHolder{"Write": {Client: "mongofence", DSN: server.URL("")}}, counts...)
	})
}
