//go:build unix

package acceptance

import (
	"context"
	"database/sql"
	"fmt"
	"io"
	"net/http"
	"os/exec"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/interlock-go/lock/fence"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/test/internal/catalog"
)

const initialStock = 1_000_000

// auditFence numbers every transaction that presents a token, and keeps those that commit. A
// refused one leaves a gap, because sequences do not roll back.
const auditFence = `
CREATE TABLE audit (attempt bigserial, token bigint);
CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
	INSERT INTO audit (token) VALUES (NEW.token);
	PERFORM pg_sleep(0.01);
	RETURN NEW;
END $$;
CREATE TRIGGER audit BEFORE INSERT ON interlock_fence FOR EACH ROW EXECUTE FUNCTION audit()`

// warehouse is the database of the inventory example, with a stock of lamps.
type warehouse struct {
	*workspace

	db                *sql.DB
	orders            atomic.Int64
	accepted, refused atomic.Int64 // orders; refused ones had a stale token
	failed            atomic.Int64 // other orders, which may have been written
	outage            atomic.Bool  // orders may fail
}

func newWarehouse(t *testing.T) *warehouse {
	t.Helper()
	var url string
	startups.do(func() { url = testserver.NeedPostgres(t, testserver.PostgresOptions{}).URL() })
	w := &warehouse{workspace: newWorkspace(t, "")}
	w.env = append(w.env, "DATABASE_URL="+url)
	w.start(exec.Command(inventory, "migrate")).exits(0)
	w.db = catalog.ExecSQL(t, "pgx", url, fmt.Sprintf("INSERT INTO stock VALUES ('lamp', %d)", initialStock), auditFence)
	return w
}

// inventoryServer is a running instance of the example.
type inventoryServer struct {
	*process

	url        string
	locksFile  string       // its path
	answered   atomic.Int64 // orders
	stopOrders func()
}

// save returns the path of a new config file.
func (w *warehouse) save(config string) string {
	return writeFile(w.t, w.t.TempDir()+"/locks.yaml", config, 0o600)
}

func (w *warehouse) launch(locksFile string) *process {
	cmd := exec.Command(inventory, "serve", "127.0.0.1:0")
	cmd.Env = []string{"LOCKS_FILE=" + locksFile, "MAX_WAIT=59s"} // the customers do not retry
	return w.start(cmd)
}

// serve starts an instance, and a customer who sends it one order after another.
func (w *warehouse) serve(locksFile string) *inventoryServer {
	p := w.launch(locksFile).prints("listening at ")
	s := &inventoryServer{process: p, locksFile: locksFile, url: regexp.MustCompile(`listening at (\S+)`).FindStringSubmatch(p.output())[1]}
	var stopped atomic.Bool
	var customer sync.WaitGroup
	customer.Go(func() {
		for !stopped.Load() && w.order(s) {
			s.answered.Add(1)
			time.Sleep(20 * time.Millisecond)
		}
	})
	s.stopOrders = func() {
		stopped.Store(true)
		customer.Wait()
	}
	w.t.Cleanup(s.stopOrders)
	return s
}

// order reserves a lamp, and fails the test on any error but a stale token or an outage.
func (w *warehouse) order(s *inventoryServer) bool {
	switch status, text := s.request(http.MethodPost, fmt.Sprint("/reserve/lamp/1/order-", w.orders.Add(1))); {
	case status == http.StatusOK:
		w.accepted.Add(1)
	case status == http.StatusServiceUnavailable && strings.Contains(text, fence.ErrStale.Error()):
		w.refused.Add(1)
	case w.outage.Load():
		w.failed.Add(1)
	default:
		w.t.Errorf("an order got status %d: %s", status, text)
		return false
	}
	return true
}

// request returns the status 0 if there is no answer.
func (s *inventoryServer) request(method, path string) (status int, text string) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, method, s.url+path, http.NoBody)
	if err != nil {
		return 0, err.Error()
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return 0, err.Error()
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		return 0, err.Error()
	}
	return response.StatusCode, string(body)
}

// awaitOrders returns when the instance has answered three more.
func (s *inventoryServer) awaitOrders() {
	want := s.answered.Load() + 3
	await(s.t, "answers to orders", func() bool { return s.answered.Load() >= want || s.t.Failed() }, s.process)
	if s.t.Failed() {
		s.t.Fatal(s.process)
	}
}

func (s *inventoryServer) stop() {
	s.stopOrders()
	s.signal(syscall.SIGTERM).exits(0)
}

func (w *warehouse) number(query string) (n int64) {
	must(w.t, w.db.QueryRowContext(bounded(w.t), query).Scan(&n))
	return n
}

// overlaps counts the holders, except the latest, whose two transactions, Load and Save, did not
// directly follow each other.
func (w *warehouse) overlaps() int64 {
	return w.number(`SELECT count(*) FROM (
		SELECT FROM audit WHERE token < (SELECT max(token) FROM audit) GROUP BY token HAVING max(attempt) - min(attempt) <> 1
	) interrupted`)
}

func (w *warehouse) staleWrites() int64 {
	return w.number(`SELECT count(*) FROM (SELECT token < lag(token) OVER (ORDER BY attempt) AS fell FROM audit) a WHERE fell`)
}

// audit checks the database once all instances have stopped.
func (w *warehouse) audit() {
	accepted := w.accepted.Load()
	for what, c := range map[string]struct{ got, want int64 }{
		"overlaps":            {w.overlaps(), 0},
		"stale writes":        {w.staleWrites(), 0},
		"refused orders":      {w.refused.Load(), 0},
		"fenced transactions": {w.number(`SELECT count(*) FROM audit`), 2 * accepted},
		"reservations":        {w.number(`SELECT count(*) FROM reservations`), accepted},
		"lamps left":          {w.number(`SELECT available FROM stock`), initialStock - accepted},
	} {
		if c.got != c.want {
			w.t.Errorf("%s: got %d, want %d", what, c.got, c.want)
		}
	}
	w.t.Logf("%d orders were accepted, and %d refused as stale", accepted, w.refused.Load())
}

// exampleConfig returns the example's locks.yaml with other servers.
func exampleConfig(t *testing.T, cache, locks *deployment) string {
	text := strings.NewReplacer("${LOCK_URL}?prefix=shop\n", cache.URL+"\n", "${LOCK_URL}?prefix=shop&", catalog.WithQuery(locks.URL, "")).
		Replace(readFile(t, "../../../examples/inventory/locks.yaml"))
	if strings.Contains(text, "LOCK_URL") {
		t.Fatal("locks.yaml has a URL that this test does not replace")
	}
	return text
}

func TestInventory_CacheDownAtStart_SellsAndRecovers(t *testing.T) {
	t.Parallel()
	w := newWarehouse(t)
	cache, locks := deploy(t, stores["redis"], catalog.Options{}), deploy(t, stores["etcd"], catalog.Options{})
	strict := exampleConfig(t, cache, locks)
	tolerant := strings.Replace(strict, "# start_if_down", "start_if_down", 1)

	must(t, cache.Servers[0].Kill())
	w.launch(w.save(strict)).exits(1).prints(`"reports"`)
	s := w.serve(w.save(tolerant))
	s.awaitOrders()
	if status, text := s.request(http.MethodGet, "/report/lamp"); status != http.StatusServiceUnavailable {
		t.Errorf("a report without its lock store got status %d: %s", status, text)
	}

	must(t, cache.Servers[0].Restart())
	await(t, "a report", func() bool {
		status, _ := s.request(http.MethodGet, "/report/lamp")
		return status == http.StatusOK
	}, s.process)
	s.stop()
	t.Log(s.output())
	w.audit()
}
