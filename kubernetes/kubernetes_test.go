package kubernetes

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/contract"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/internal/harness/nameserver"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/storekit/checkup"
	"github.com/interlock-go/lock/internal/stores/lease"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/internal/testrig/golden"
)

var must = expect.OK

var dns = nameserver.Install()

// TestMain keeps the tests away from the machine's own cluster.
func TestMain(m *testing.M) {
	os.Setenv("KUBECONFIG", os.DevNull)
	os.Unsetenv("KUBERNETES_SERVICE_HOST")
	os.Unsetenv("KUBERNETES_SERVICE_PORT")
	os.Unsetenv("KUBERNETES_MASTER")
	os.Setenv("NO_PROXY", "*")
	m.Run()
}

func bounded(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(cancel)
	return ctx
}

func openURL(t *testing.T, url string) lock.Locker {
	t.Helper()
	l, err := lock.Open(bounded(t), url)
	must(t, err)
	t.Cleanup(func() { l.Close() })
	return l
}

func wantError(t *testing.T, err, kind error, text string) {
	t.Helper()
	if !errors.Is(err, kind) || !strings.Contains(err.Error(), text) {
		t.Errorf("got %v; want %v with %q", err, kind, text)
	}
}

func TestNames(t *testing.T) {
	for _, row := range golden.Rows(t, "lease names") {
		if key := lease.Key("", golden.Name(t, row[0])); key != row[1] || leaseName(key) != row[2] {
			t.Errorf("%s has the key %s and the Lease %s", row[0], key, leaseName(key))
		}
	}
	for _, key := range []string{lease.Key("-", "-"), lease.Key("É", "\xff"), lease.Key(strings.Repeat("p", 59), strings.Repeat("n.", 256))} {
		if problems := validation.IsDNS1123Subdomain(leaseName(key)); problems != nil {
			t.Errorf("%s: %v", leaseName(key), problems)
		}
	}
}

func TestURLMistakes(t *testing.T) {
	large, empty := filepath.Join(t.TempDir(), "large"), filepath.Join(t.TempDir(), "empty")
	must(t, errors.Join(os.WriteFile(empty, nil, 0o600), os.WriteFile(large, nil, 0o600), os.Truncate(large, 1<<30)))
	for url, text := range map[string]string{
		"kubernetes://":                                "KUBECONFIG",
		"kubernetes://Shop":                            "kubernetes://namespace",
		"kubernetes://127.0.0.1:6443":                  "kubernetes://namespace",
		"kubernetes://shop/leases":                     "kubernetes://namespace",
		"kubernetes://app:s3cret@shop":                 "kubernetes://namespace",
		"kubernetes://shop?server=127.0.0.1:6443":      "https://host:port",
		"kubernetes://shop?kubecofig=x":                "kubeconfig",
		"kubernetes://shop?kubeconfig=/no/such/config": "/no/such/config",
		"kubernetes://shop?kubeconfig=" + large:        "16 MiB",
		"kubernetes://shop?kubeconfig=" + empty:        "names no cluster",
		"kubernetes://shop?context=none":               `"none"`,
		"kubernetes://shop?kube-context=none&qps=5":    `"none"`,
		"kubernetes://shop?namespace=other":            "conflicts",
		"kubernetes://?namespace=Shop":                 "lower case",
		"kubernetes://shop?token=s3cret":               "kubeconfig=FILE",
		"k8s://shop":                                   "kubernetes://namespace",
	} {
		_, err := lock.Open(bounded(t), url)
		if wantError(t, err, lock.ErrInvalid, text); strings.Contains(fmt.Sprint(err), "s3cret") {
			t.Errorf("%v shows the password", err)
		}
	}
}

// TestProxies uses mocks of what may stand before an API server.
func TestProxies(t *testing.T) {
	for _, c := range []struct {
		reply http.HandlerFunc
		kind  error
		text  string
	}{
		{http.NotFound, lock.ErrRefused, "get Lease"},
		{func(w http.ResponseWriter, _ *http.Request) { http.Error(w, "no upstream", http.StatusBadGateway) }, lock.ErrUnavailable, "no upstream"},
		{func(w http.ResponseWriter, _ *http.Request) { http.Error(w, "no Roles yet", http.StatusForbidden) }, lock.ErrUnavailable, "not ready"},
		{func(w http.ResponseWriter, _ *http.Request) {
			w.Header()["Date"], w.Header()["Content-Type"] = nil, []string{"application/json"}
			fmt.Fprint(w, `{"kind": "Lease", "apiVersion": "coordination.k8s.io/v1"}`)
		}, lock.ErrUnsupported, "Date"},
	} {
		proxy := httptest.NewServer(c.reply)
		_, err := lock.Open(bounded(t), "kubernetes://shop?server="+proxy.URL)
		wantError(t, err, c.kind, c.text)
		proxy.Close()
	}
}

// groupClient stands for a clientset's client of one API group.
type groupClient struct{ client *rest.RESTClient }

func (g groupClient) RESTClient() rest.Interface { return g.client }

func newGroupClient(t *testing.T, config *rest.Config, group string) groupClient {
	config.APIPath, config.GroupVersion = "/apis", &schema.GroupVersion{Group: group, Version: "v1"}
	config.NegotiatedSerializer = serializer.NewCodecFactory(runtime.NewScheme()).WithoutConversion()
	client, err := rest.RESTClientFor(config)
	must(t, err)
	return groupClient{client}
}

func TestBadClients(t *testing.T) {
	config, o := &rest.Config{Host: "https://127.0.0.1:1"}, Options{Namespace: "shop"}
	_, err := New(bounded(t), groupClient{}, o)
	wantError(t, err, lock.ErrInvalid, "fake")
	_, err = New(bounded(t), newGroupClient(t, config, "apps"), o)
	wantError(t, err, lock.ErrInvalid, "CoordinationV1")
	_, err = New(bounded(t), newGroupClient(t, config, "coordination.k8s.io"), Options{})
	wantError(t, err, lock.ErrInvalid, "namespace")
}

type cluster struct {
	*testserver.Kubernetes
	url string
}

func TestCluster_Extra(t *testing.T) {
	k := testserver.NeedKubernetes(t)
	c := cluster{k, k.Deploy(t, page)}
	t.Run("kubectl", c.kubectl)
	t.Run("late update of a deleted Lease", c.lateUpdate)
	t.Run("sweep", c.sweep)
	t.Run("records", c.records)
	t.Run("watch", c.watchHolders)
	t.Run("user's client", c.usersClient)
	t.Run("dead connection", c.deadConnection)
	t.Run("refusals", c.refusals)
}

func (c cluster) do(t *testing.T, method, path, body string) {
	t.Helper()
	_, err := c.Do(bounded(t), method, path, body)
	must(t, err)
}

func (c cluster) kubectl(t *testing.T) {
	t.Setenv("KUBECONFIG", c.Kubeconfig(t, testserver.KubeApp))
	h, err := openURL(t, "kubernetes://").Acquire(bounded(t), "sku:42", lock.Owner("web-1:7"))
	must(t, err)
	object, err := getLease(bounded(t), c.Kubernetes, "sku:42")
	must(t, err)
	if s := object.Spec; *s.HolderIdentity != "web-1:7" || *s.LeaseDurationSeconds != 30 || time.Since(s.RenewTime.Time).Abs() > time.Minute {
		t.Errorf("a held Lease has the spec %v", s.String())
	}
	must(t, h.Release(bounded(t)))
	if object, err = getLease(bounded(t), c.Kubernetes, "sku:42"); err != nil || object.Spec.HolderIdentity != nil {
		t.Errorf("a released Lease has the spec %v: %v", object.Spec.String(), err)
	}
}

func (c cluster) backend(t *testing.T) *leases {
	s, err := lock.OpenBackend(bounded(t), c.url)
	must(t, err)
	t.Cleanup(func() { s.Close() })
	return s.(*store).leases
}

func (c cluster) lateUpdate(t *testing.T) {
	l, key := c.backend(t), lease.Key("", "deleted")
	change := lease.Change{Key: key, KeepUntil: time.Now().Add(time.Hour)}
	created, err := l.Write(bounded(t), []lease.Change{change})
	must(t, err)
	c.do(t, http.MethodDelete, pathOf("deleted"), "")
	change.Version = created[0].Version
	_, err = l.Write(bounded(t), []lease.Change{change})
	wantError(t, err, lease.ErrConflict, "")
	_, err = getLease(bounded(t), c.Kubernetes, "deleted")
	wantError(t, err, testserver.ErrNotFound, "")
}

func (c cluster) sweep(t *testing.T) {
	c.do(t, http.MethodPost, leasesPath, "{apiVersion: coordination.k8s.io/v1, kind: Lease, metadata: {name: foreign}}")
	l := c.backend(t)
	for name, keep := range map[string]time.Duration{"unused": -time.Minute, "recent": time.Hour} {
		_, err := l.Write(bounded(t), []lease.Change{{Key: lease.Key("", name), KeepUntil: time.Now().Add(keep)}})
		must(t, err)
	}
	_, err := openURL(t, c.url).Acquire(bounded(t), "new")
	must(t, err)
	expect.Within(t, time.Minute, "the unused Lease to go", func() bool {
		_, err := getLease(bounded(t), c.Kubernetes, "unused")
		return errors.Is(err, testserver.ErrNotFound)
	})
	for _, path := range []string{pathOf("recent"), pathOf("new"), leasesPath + "/foreign"} {
		c.do(t, http.MethodGet, path, "")
	}
}

func (c cluster) usersClient(t *testing.T) {
	config, err := clientcmd.BuildConfigFromFlags("", c.Kubeconfig(t, testserver.KubeApp))
	must(t, err)
	config.QPS, config.Burst = 0.001, 1 // one request, and then none for 17 minutes
	client := newGroupClient(t, config, "coordination.k8s.io")
	l, err := New(bounded(t), client, Options{Namespace: "shop"})
	must(t, err)
	_, err = l.Acquire(bounded(t), "shared client")
	must(t, err)
	_, err = openURL(t, c.url).TryAcquire(bounded(t), "shared client")
	wantError(t, err, lock.ErrHeld, "")
	must(t, l.Close())
	_, err = client.client.Get().Namespace(metav1.NamespaceNone).AbsPath(leasesPath).DoRaw(bounded(t))
	must(t, err)
}

// deadConnection silences the one connection, as the crash of a control plane node does.
func (c cluster) deadConnection(t *testing.T) {
	proxy, err := faultproxy.New(c.Addrs()[0])
	must(t, err)
	defer proxy.Close()
	_, port, _ := net.SplitHostPort(proxy.Addr())
	h, err := openURL(t, c.url+"&server=https://127.0.0.1:"+port).Acquire(bounded(t), "silent")
	must(t, err)
	proxy.Forget()
	expect.Within(t, 20*time.Second, "a renewal over a new connection", func() bool { return h.Confirm(bounded(t)) == nil })
}

func (c cluster) refusals(t *testing.T) {
	_, err := lock.Open(bounded(t), "kubernetes://nowhere?kubeconfig="+c.Kubeconfig(t, testserver.KubeAdmin))
	wantError(t, err, lock.ErrRefused, "kubectl create namespace nowhere")

	wrong := c.Kubeconfig(t, testserver.KubeApp)
	text, err := os.ReadFile(wrong)
	must(t, err)
	must(t, os.WriteFile(wrong, []byte(strings.Replace(string(text), c.Token(testserver.KubeApp), "s3cret", 1)), 0o600))
	_, err = lock.Open(bounded(t), "kubernetes://?kubeconfig="+wrong)
	if wantError(t, err, lock.ErrRefused, "credentials"); strings.Contains(fmt.Sprint(err), "s3cret") {
		t.Errorf("%v shows the token", err)
	}

	verbs := []string{"get", "list", "watch", "create", "update", "delete"}
	for i, missing := range verbs {
		c.do(t, http.MethodPut, "/apis/rbac.authorization.k8s.io/v1/namespaces/shop/roles/interlock", fmt.Sprintf(
			"{apiVersion: rbac.authorization.k8s.io/v1, kind: Role, metadata: {name: interlock}, rules: [{apiGroups: [coordination.k8s.io], resources: [leases], verbs: [%s]}]}",
			strings.Join(slices.Delete(slices.Clone(verbs), i, i+1), ", ")))
		expect.Within(t, time.Minute, "Open to miss the verb "+missing, func() bool { // a Role takes a moment to apply
			var l lock.Locker
			if l, err = lock.Open(bounded(t), c.url); err == nil {
				l.Close()
			}
			return err != nil && strings.Contains(err.Error(), "cannot "+missing)
		})
		wantError(t, err, lock.ErrRefused, "create role interlock")
	}
	s, err := lock.OpenBackend(contract.WithReadOnly(bounded(t)), c.url)
	must(t, err)
	defer s.Close()
	if all, err := s.(checkup.Patient).Checkup(bounded(t)); err != nil || !all[0].Grave || !strings.Contains(all[0].What, "cannot delete") {
		t.Errorf("doctor: %v, %v", all, err)
	}
}
