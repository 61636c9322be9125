package urls

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/child"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/test/internal/catalog"
)

// Go loads the system's CAs once in a process, so these tests open the stores in child processes.
// A child's SSL_CERT_FILE is a FIFO, and reading it takes until the test writes it.

const (
	openingsVariable = "INTERLOCK_TEST_OPENINGS"
	childTimeout     = 2 * time.Minute
)

// An opening is one way to open a store.
type opening struct {
	Name   string
	URL    string
	Client string // a key of ownClients, or "" for lock.Open
	// DialsEarly is set if the user's client connects by itself, or hides its TLS configuration.
	DialsEarly bool
	// GivesUp makes ctx end soon, and expects an error.
	GivesUp bool
}

func TestMain(m *testing.M) {
	encoded := os.Getenv(openingsVariable)
	if encoded == "" {
		expect.LongTestsByName()
		os.Exit(m.Run())
	}
	if err := openAll(encoded); err != nil {
		fmt.Println(err)
		os.Exit(1)
	}
}

func openAll(encoded string) error {
	_ = dns.Close() // its socket would count as a connection
	var openings []opening
	if err := json.Unmarshal([]byte(encoded), &openings); err != nil {
		return err
	}
	for _, o := range openings {
		fmt.Println("opening", o.Name)
		if err := o.open(); err != nil {
			return err
		}
	}
	return nil
}

func (o opening) open() error {
	timeout := childTimeout
	if o.GivesUp {
		timeout = 100 * time.Millisecond
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	open := func(ctx context.Context, url string) (lock.Locker, error) { return lock.Open(ctx, url) }
	if o.Client != "" {
		open = ownClients[o.Client]
	}
	l, err := open(ctx, o.URL)
	switch {
	case o.GivesUp && !errors.Is(err, lock.ErrUnavailable):
		return fmt.Errorf("got %v, want ErrUnavailable", err)
	case o.GivesUp:
		return nil
	case err != nil:
		return err
	}
	return l.Close()
}

// opener is a child process.
type opener struct {
	*child.Process

	caFile string
}

func startOpener(t *testing.T, openings ...opening) opener {
	t.Helper()
	caFile := filepath.Join(t.TempDir(), "ca.crt")
	expect.OK(t, syscall.Mkfifo(caFile, 0o600))
	encoded, err := json.Marshal(openings)
	expect.OK(t, err)
	p, err := child.Start(child.Self(openingsVariable+"="+string(encoded),
		"SSL_CERT_FILE="+caFile, "SSL_CERT_DIR="+t.TempDir(), "GORACE=atexit_sleep_ms=0"), nil)
	expect.OK(t, err)
	t.Cleanup(p.Kill)
	return opener{p, caFile}
}

// awaitLoad returns the writing end of the CA file, once the child reads it.
func (p opener) awaitLoad(t *testing.T, name string) (file *os.File) {
	t.Helper()
	expect.Within(t, childTimeout, name+" reads the CA file", func() bool {
		select {
		case <-p.Ended():
			t.Fatalf("%s did not read the CA file: %s", name, p.Why())
		default:
		}
		var err error
		file, err = os.OpenFile(p.caFile, os.O_WRONLY|syscall.O_NONBLOCK, 0) // fails without a reader
		return err == nil
	})
	t.Cleanup(func() { _ = file.Close() })
	return file
}

func (p opener) hasSocket(t *testing.T) bool {
	t.Helper()
	files, err := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", p.Pid()))
	expect.OK(t, err)
	return slices.ContainsFunc(files, func(file string) bool {
		target, _ := os.Readlink(file)
		return strings.HasPrefix(target, "socket:")
	})
}

func (p opener) wantSuccess(t *testing.T) {
	t.Helper()
	select {
	case <-p.Ended():
	case <-time.After(childTimeout):
		t.Fatalf("the child still runs: %s", p.Output())
	}
	if p.Wait() != nil {
		t.Error(p.Why())
	}
}

// slowLoads are children that wait for their CA files at the same time.
type slowLoads []slowLoad

type slowLoad struct {
	opening
	opener

	ca     string
	file   *os.File
	began  time.Time
	dialed bool // before the load
}

// start starts a child for each opening. ca has signed the server's certificate.
func (all *slowLoads) start(t *testing.T, ca string, openings ...opening) {
	t.Helper()
	for _, o := range openings {
		p := startOpener(t, o)
		file := p.awaitLoad(t, o.Name)
		*all = append(*all, slowLoad{opening: o, opener: p, ca: ca, file: file, began: time.Now(), dialed: p.hasSocket(t)})
	}
}

// finish lets one child after another go on, so that they do not compete for the processors. The
// delay exceeds most timeouts for connecting. For the longer ones, it checks that no dial came first.
func (all *slowLoads) finish(t *testing.T) {
	t.Helper()
	delay := expect.Lasts(t, "INTERLOCK_CA_DELAY", 6*time.Second)
	for _, load := range *all {
		t.Run(load.Name, func(t *testing.T) {
			if load.dialed && !load.DialsEarly {
				t.Error("it connected before it loaded the system's CAs")
			}
			pem, err := os.ReadFile(load.ca)
			expect.OK(t, err)
			time.Sleep(time.Until(load.began.Add(delay)))
			_, _ = load.file.Write(pem) // a child that has given up says why
			expect.OK(t, load.file.Close())
			load.wantSuccess(t)
		})
	}
}

func deployWithTLS(t *testing.T, setup string) (url, ca string) {
	t.Helper()
	d := catalog.Named(setup).Deploy(t, catalog.Options{TLS: true, Tuned: true, NoLogin: true})
	if setup == "etcd" { // it requires a client certificate
		return catalog.WithQuery(d.URL, "cert="+d.Certs.Cert+"&key="+d.Certs.Key), d.Certs.CA
	}
	return d.URL, d.Certs.CA
}

func asTable(url string) string { return strings.Replace(url, "://", "+table://", 1) }

func TestOpen_SlowSystemCAs(t *testing.T) {
	t.Parallel()
	var loads slowLoads
	var unaffected []opening
	for _, setup := range []string{"zookeeper", "etcd", "redis", "redis-sentinel", "redis-cluster", "redlock"} {
		url, ca := deployWithTLS(t, setup)
		loads.start(t, ca, opening{Name: setup, URL: url})
		if setup != "etcd" { // see etcd.New
			loads.start(t, ca, opening{Name: setup + "-client", URL: url, Client: setup})
		}
		unaffected = append(unaffected, opening{Name: setup, URL: catalog.WithQuery(url, "ca="+ca)})
	}

	plain, ca := deployWithTLS(t, "postgres")
	mode := func(mode string) string { return strings.Replace(plain, "sslmode=disable", "sslmode="+mode, 1) }
	url := mode("verify-full")
	loads.start(t, ca,
		opening{Name: "postgres", URL: url},
		opening{Name: "postgres-client", URL: url, Client: "postgres"},
		opening{Name: "postgres-table", URL: asTable(url)},
		opening{Name: "postgres-table-client", URL: url, Client: "postgres-table"},
		opening{Name: "sqltable-client", URL: url, Client: "sqltable", DialsEarly: true})
	unaffected = append(unaffected,
		opening{Name: "postgres", URL: url + "&sslrootcert=" + ca},
		opening{Name: "postgres-plain", URL: plain},
		opening{Name: "postgres-prefer", URL: mode("prefer")})
	givesUp := opening{Name: "postgres-client", URL: url, Client: "postgres", GivesUp: true}

	url, ca = deployWithTLS(t, "mysql")
	url += "/test"
	loads.start(t, ca,
		opening{Name: "mysql", URL: url},
		opening{Name: "mysql-client", URL: url, Client: "mysql"},
		opening{Name: "mysql-table", URL: asTable(url)})
	unaffected = append(unaffected,
		opening{Name: "mysql", URL: url + "?ca=" + ca},
		opening{Name: "mysql-plain", URL: strings.Replace(url, "mysqls:", "mysql:", 1)})

	loads.finish(t)
	t.Run("not-needed", func(t *testing.T) { startOpener(t, unaffected...).wantSuccess(t) })
	t.Run("ctx-ends", func(t *testing.T) { startOpener(t, givesUp).wantSuccess(t) })
}

func TestOpen_SlowSystemCAs_Extra(t *testing.T) {
	t.Parallel()
	var loads slowLoads
	url, ca := deployWithTLS(t, "mongodb")
	url = catalog.WithQuery(url, "tls=true")
	loads.start(t, ca,
		opening{Name: "mongodb", URL: url},
		opening{Name: "mongodb-client", URL: url, Client: "mongodb", DialsEarly: true})
	unaffected := []opening{{Name: "mongodb", URL: url + "&tlsCAFile=" + ca}}

	url, ca = deployWithTLS(t, "s3")
	loads.start(t, ca, opening{Name: "s3", URL: url}, opening{Name: "s3-client", URL: url, Client: "s3"})
	unaffected = append(unaffected, opening{Name: "s3", URL: url + "&ca=" + ca})

	withCA := testserver.NeedKubernetes(t).Deploy(t, catalog.PagePath("kubernetes"))
	url, ca = withoutKubernetesCA(t, withCA)
	loads.start(t, ca, opening{Name: "kubernetes", URL: url}, opening{Name: "kubernetes-client", URL: url, Client: "kubernetes"})
	unaffected = append(unaffected,
		opening{Name: "kubernetes", URL: withCA},
		opening{Name: "kubernetes-client", URL: withCA, Client: "kubernetes"})

	loads.finish(t)
	t.Run("not-needed", func(t *testing.T) { startOpener(t, unaffected...).wantSuccess(t) })
}

// withoutKubernetesCA returns a URL whose kubeconfig names no CA, and the CA that it named.
func withoutKubernetesCA(t *testing.T, withCA string) (url, ca string) {
	t.Helper()
	_, path, _ := strings.Cut(withCA, "kubeconfig=")
	config, err := os.ReadFile(path)
	expect.OK(t, err)
	entry := regexp.MustCompile(`, certificate-authority: "(.*?)"`)
	edited := filepath.Join(t.TempDir(), "kubeconfig")
	expect.OK(t, os.WriteFile(edited, entry.ReplaceAll(config, nil), 0o600))
	return strings.Replace(withCA, path, edited, 1), string(entry.FindSubmatch(config)[1])
}
