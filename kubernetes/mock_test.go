package kubernetes

import (
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"path/filepath"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"

	coordination "k8s.io/api/coordination/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/serializer"
)

var leaseResource = coordination.Resource("leases")

// mockServer has the Leases of an API server, without lists and events.
type mockServer struct {
	*httptest.Server
	dir     string
	decoder runtime.Decoder
	fault   atomic.Pointer[func(http.ResponseWriter, *http.Request) (answered bool)]
	written atomic.Int64 // bytes

	mu      sync.Mutex
	leases  map[string]*coordination.Lease
	version int
}

// startMock starts a server that is valid for 127.0.0.1 and example.com.
func startMock(t *testing.T) *mockServer {
	scheme := runtime.NewScheme()
	must(t, coordination.AddToScheme(scheme))
	m := &mockServer{dir: t.TempDir(), decoder: serializer.NewCodecFactory(scheme).UniversalDeserializer(), leases: make(map[string]*coordination.Lease)}
	m.Server = httptest.NewUnstartedServer(m)
	m.EnableHTTP2 = true
	m.StartTLS()
	t.Cleanup(m.Close)
	m.write(t, "ca", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: m.Certificate().Raw})))
	m.write(t, "token", "first")
	return m
}

func (m *mockServer) write(t *testing.T, name, text string) string {
	t.Helper()
	file := filepath.Join(m.dir, name)
	must(t, os.WriteFile(file, []byte(text), 0o600))
	return file
}

// url returns a lock URL whose kubeconfig has these credentials.
func (m *mockServer) url(t *testing.T, user string) string {
	return "kubernetes://shop?kubeconfig=" + m.write(t, "kubeconfig", fmt.Sprintf(`current-context: c
contexts: [{name: c, context: {cluster: c, user: u}}]
clusters: [{name: c, cluster: {server: %q, certificate-authority: ca}}]
users: [{name: u, user: {%s}}]
`, m.URL, user))
}

func (m *mockServer) setFault(f func(http.ResponseWriter, *http.Request) bool) { m.fault.Store(&f) }

// failWith answers every request but /readyz with err.
func (m *mockServer) failWith(err *apierrors.StatusError) {
	m.setFault(func(w http.ResponseWriter, r *http.Request) bool {
		if r.URL.Path != "/readyz" {
			replyError(w, err)
		}
		return true
	})
}

func (m *mockServer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if fault := m.fault.Load(); fault != nil && (*fault)(w, r) {
		return
	}
	w.Header().Set("Content-Type", "application/json")
	object := &coordination.Lease{}
	object.Name = path.Base(r.URL.Path)
	if body, _ := io.ReadAll(r.Body); r.Method == http.MethodPost || r.Method == http.MethodPut {
		if _, _, err := m.decoder.Decode(body, nil, object); err != nil {
			replyError(w, apierrors.NewBadRequest(err.Error()))
			return
		}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	switch old := m.leases[object.Name]; {
	case r.URL.Path == "/readyz", r.URL.Query().Has("watch"), r.URL.Query().Has("dryRun"):
	case object.Name == "leases":
		fmt.Fprint(w, `{"kind": "LeaseList", "apiVersion": "coordination.k8s.io/v1"}`)
	case old == nil && r.Method != http.MethodPost:
		replyError(w, apierrors.NewNotFound(leaseResource, object.Name))
	case r.Method == http.MethodGet:
		reply(w, http.StatusOK, old)
	case old != nil && old.ResourceVersion != object.ResourceVersion:
		replyError(w, apierrors.NewConflict(leaseResource, object.Name, os.ErrExist))
	default:
		m.version++
		object.Kind, object.APIVersion = "Lease", coordination.SchemeGroupVersion.String()
		object.UID, object.ResourceVersion = "uid", strconv.Itoa(m.version)
		m.leases[object.Name] = object
		m.written.Add(int64(object.Size()))
		reply(w, http.StatusOK, object)
	}
}

func replyError(w http.ResponseWriter, err *apierrors.StatusError) {
	status := err.Status()
	status.Kind, status.APIVersion = "Status", "v1"
	reply(w, int(status.Code), status)
}

func reply(w http.ResponseWriter, code int, object any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(code)
	if err := json.NewEncoder(w).Encode(object); err != nil {
		panic(http.ErrAbortHandler)
	}
}
