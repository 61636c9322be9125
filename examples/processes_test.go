// Package examples tests the adapters for schedulers and certmagic in several processes,
// one of which is killed.
package examples

import (
	"context"
	"crypto/x509"
	"fmt"
	"io"
	"log"
	"os"
	"os/exec"
	"sync"
	"testing"
	"time"

	"github.com/caddyserver/certmagic"
	"github.com/go-co-op/gocron/v2"
	"github.com/robfig/cron/v3"
	"go.uber.org/zap"

	"github.com/interlock-go/lock"
	certmagiclocks "github.com/interlock-go/lock/examples/certmagic"
	gocronlocks "github.com/interlock-go/lock/examples/gocron"
	"github.com/interlock-go/lock/examples/robfigcron"
	"github.com/interlock-go/lock/internal/harness/child"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/once"
	_ "github.com/interlock-go/lock/redis"
)

const (
	adapterEnv = "EXAMPLES_ADAPTER" // makes the test's program a process that uses this adapter
	folderEnv  = "EXAMPLES_FOLDER"  // for certificates

	everySecond = "@every 1s"
	ttl         = 10 * time.Second // no live process may lose a lock
)

func TestMain(m *testing.M) {
	if adapter := os.Getenv(adapterEnv); adapter != "" {
		log.Fatal(adapter, ": ", work(context.Background(), adapter))
	}
	expect.LongTestsByName()
	os.Exit(m.Run())
}

// say reports to the test what happened, and to which period or certificate.
func say(what any, n int) { fmt.Println(what, n) }

// work is what each process does, until the test ends.
func work(ctx context.Context, adapter string) error {
	observe := func(_ context.Context, e lock.Event) { say(e.Kind, 0) }
	locks, err := lock.Open(ctx, os.Getenv("LOCK_URL"), lock.TTL(ttl), lock.Observe(observe))
	if err != nil {
		return err
	}
	job := func(_ context.Context, r once.Run) error {
		say("run", int(r.Scheduled.Unix()))
		time.Sleep(100 * time.Millisecond) // so that the process can be killed in a run
		return nil
	}
	switch adapter {
	case "gocron":
		s, err := gocron.NewScheduler()
		if err != nil {
			return err
		}
		if _, err := s.NewJob(gocronlocks.Job(everySecond, locks, adapter, job)); err != nil {
			return err
		}
		s.Start()
	case "robfigcron":
		c := cron.New()
		if _, err := robfigcron.Add(ctx, c, everySecond, locks, adapter, job); err != nil {
			return err
		}
		c.Start()
	case "certmagic":
		return obtain(ctx, locks)
	}
	_, err = io.Copy(io.Discard, os.Stdin)
	return err
}

// obtain requests one certificate after the other, like the other processes.
func obtain(ctx context.Context, locks lock.Locker) error {
	var c *certmagic.Config
	quiet, issuer := zap.NewNop(), new(authority)
	cache := certmagic.NewCache(certmagic.CacheOptions{
		GetConfigForCert: func(certmagic.Certificate) (*certmagic.Config, error) { return c, nil },
		Logger:           quiet,
	})
	files := &certmagic.FileStorage{Path: os.Getenv(folderEnv)}
	c = certmagic.New(cache, certmagic.Config{
		Storage: &certmagiclocks.Storage{Storage: files, Locks: locks},
		Issuers: []certmagic.Issuer{issuer},
		Logger:  quiet,
	})
	for ; ; issuer.number++ {
		if err := c.ObtainCertSync(ctx, fmt.Sprintf("%d.example.com", issuer.number)); err != nil {
			return err
		}
	}
}

// authority issues certificates, and counts them.
type authority struct{ number int }

func (*authority) IssuerKey() string { return "authority" }

func (a *authority) Issue(context.Context, *x509.CertificateRequest) (*certmagic.IssuedCertificate, error) {
	say("run", a.number)
	time.Sleep(50 * time.Millisecond)
	return &certmagic.IssuedCertificate{Certificate: []byte("a certificate")}, nil
}

// line is a report from a process.
type line struct {
	from *exec.Cmd
	what string // run, an event of the lock, killed or ended
	n    int
}

// TestProcesses_Long runs three processes with each adapter, and kills one while it works. It
// takes about 15 seconds, or as long as INTERLOCK_SOAK says.
func TestProcesses_Long(t *testing.T) {
	url := testserver.NeedRedis(t, testserver.RedisOptions{}).URL()
	for _, adapter := range []string{"gocron", "robfigcron", "certmagic"} {
		t.Run(adapter, func(t *testing.T) {
			t.Parallel()
			judge(t, watch(t, adapter, url))
		})
	}
}

// watch runs the processes, and returns their reports.
func watch(t *testing.T, adapter, url string) []line {
	d := expect.Lasts(t, "INTERLOCK_SOAK", 5*time.Second)
	ctx, cancel := context.WithTimeout(t.Context(), d+time.Minute)
	defer cancel()
	lines := make(chan line, 100)
	folder := t.TempDir()
	var running sync.WaitGroup
	for range 3 {
		cmd := child.Self(adapterEnv+"="+adapter, folderEnv+"="+folder, "LOCK_URL="+url)
		cmd.Stderr = os.Stderr
		process, err := child.Start(cmd, func(text []byte) bool {
			l := line{from: cmd}
			fmt.Sscan(string(text), &l.what, &l.n)
			lines <- l
			return true
		})
		if err != nil {
			t.Fatal(err)
		}
		context.AfterFunc(ctx, process.Kill)
		running.Go(func() {
			<-process.Ended()
			lines <- line{from: cmd, what: "ended"}
		})
	}
	go func() { running.Wait(); close(lines) }()

	var said []line
	var began time.Time // when all three were there
	var killed *exec.Cmd
	here, over := map[*exec.Cmd]bool{}, false
	for l := range lines {
		said = append(said, l)
		if here[l.from] = true; len(here) == 3 && began.IsZero() {
			began = time.Now()
		}
		switch {
		case l.what == "ended" && l.from == killed: // only now is its last report known
			said = append(said, line{killed, "killed", 0})
		case l.what == "ended" && !over:
			t.Errorf("a process ended; that is the test's doing if a minute more than %v was not enough: %v", d, ctx.Err())
		case l.what != "run" || began.IsZero():
		case killed == nil && time.Since(began) > d/2:
			killed = l.from
			killed.Process.Kill()
		case killed != nil && l.from != killed && time.Since(began) > d:
			over = true
			cancel()
		}
	}
	return said
}

// judge checks that each period or certificate has one run, or another only if the process
// that made the first was killed.
func judge(t *testing.T, said []line) {
	runs, excused := map[int]int{}, map[int]int{}
	in := map[*exec.Cmd]int{} // each process's last run
	for _, l := range said {
		switch l.what {
		case "run":
			in[l.from] = l.n
			runs[l.n]++
		case "killed":
			excused[in[l.from]]++
		}
	}
	again := 0
	for n, times := range runs {
		again += times - 1
		if times > 1+excused[n] {
			t.Errorf("number %d ran %d times", n, times)
		}
	}
	t.Logf("%d periods or certificates, of which %d ran again after the kill", len(runs), again)
}
