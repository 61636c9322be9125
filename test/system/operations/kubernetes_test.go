//go:build linux

package operations

import (
	"encoding/json"
	"encoding/pem"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/test/internal/catalog"
)

func init() {
	kube := onPage("kubernetes")
	lacks(kube, "API servers have no primary: all of them serve.", Switchover, Failover)
	lacks(kube, "The API server has no shards, transactions or schema that an administrator works on.", Resharding, OpenTransaction, Migration)
	twoServers := func(c *Cell) {
		second := kubeOf(c).AddServer(c)
		c.Store.Servers = append(c.Store.Servers, second)
		kubeAddAddress(c, second.Addr())
	}
	var busy atomic.Bool
	define(
		Action{Operation: Restart, On: kube, Takes: 80 * time.Second, Routed: true, Prepare: twoServers, Do: restartEach},
		Action{Operation: SilentMember, Variant: "one-of-two", On: kube, Takes: 80 * time.Second, Routed: true, Prepare: twoServers, Do: kubePauseEach},
		Action{Operation: CannotServe, Variant: "429", On: kube, Takes: 40 * time.Second, Do: kubeThrottle},
		Action{
			Operation: CannotServe, Variant: "503", On: kube, Takes: 30 * time.Second, Routed: true,
			Prepare: func(c *Cell) { kubeUseGateways(c, &busy) },
			Do: func(c *Cell) {
				busy.Store(true)
				c.AwaitRenewals()
				c.CheckNewLocks()
			},
		},
		Action{Operation: NewMember, On: kube, Takes: time.Minute, Routed: true, Do: kubeReplaceServer},
		Action{Operation: NewPassword, On: kube, Takes: 40 * time.Second, Prepare: kubeUseTokenFile, Do: func(c *Cell) {
			kubeIssueToken(c, "second")
			kubeRevokeToken(c, "first")
			c.AwaitRenewals()
		}},
		Action{Operation: TokenExpires, On: kube, Takes: time.Minute, Prepare: kubeUseTokenFile, Do: func(c *Cell) {
			kubeRevokeToken(c, "first") // the shortest life of a token is ten minutes
			time.Sleep(shortOutage)
			kubeIssueToken(c, "second")
		}},
		Action{Operation: StoreFull, Variant: "quota", On: kube, Takes: time.Minute, Do: kubeFillQuota},
		Action{Operation: StoreFull, Variant: "etcd", On: kube, Takes: time.Minute, Do: kubeFillEtcd},
	)
	except(Exception{
		On: kube, In: []Operation{StoreFull}, Variants: []string{"quota"}, Outcome: NoNewLocks,
		Because: "A name that has no Lease yet needs room in the namespace's ResourceQuota. Other names keep working.",
	}, Exception{
		On: kube, In: []Operation{StoreFull}, Variants: []string{"etcd"}, Outcome: LocksLost,
		Because: "A renewal is a write, and a cluster whose etcd is full accepts none.",
	})
}

const kubeNamespace = "/api/v1/namespaces/shop"

func kubeOf(c *Cell) *catalog.Kubernetes { return c.Store.Admin.(*catalog.Kubernetes) }

// kubeDo sends a request as the administrator, and decodes the reply unless into is nil.
func kubeDo(c *Cell, method, path, body string, into any) {
	c.Helper()
	reply, err := kubeOf(c).Do(c.Bounded(), method, path, body)
	c.Must(err)
	if into != nil {
		c.Must(json.Unmarshal([]byte(reply), into))
	}
}

func kubeEditConfig(c *Cell, pattern, replacement string) {
	text, err := os.ReadFile(kubeOf(c).AppConfig)
	c.Must(err)
	c.Must(os.WriteFile(kubeOf(c).AppConfig, regexp.MustCompile(pattern).ReplaceAllLiteral(text, []byte(replacement)), 0o600))
}

// kubeAddAddress gives the API server's host name a second address, which leads to target.
func kubeAddAddress(c *Cell, target string) {
	server := kubeOf(c).Addrs()[0]
	first, _, _ := net.SplitHostPort(c.Move(server, target).Addr())
	second, _, _ := net.SplitHostPort(c.Proxy(server).Addr())
	host, _, _ := net.SplitHostPort(c.Route(server))
	dns.Set(host, first, second)
}

func kubePauseEach(c *Cell) {
	for _, server := range c.Store.Servers {
		c.Note("%s is paused", server.Addr())
		c.Must(server.Pause())
		c.AwaitRenewals()
		c.CheckNewLocks()
		c.Must(server.Resume())
	}
}

func kubeReplaceServer(c *Cell) {
	old, added := c.Store.Servers[0], kubeOf(c).AddServer(c)
	c.Store.Servers = []catalog.Server{added}
	c.Move(old.Addr(), added.Addr())
	c.Must(old.Kill())
	c.AwaitRenewals()
}

// kubeThrottle has API Priority and Fairness answer 429 to concurrent requests of the application.
func kubeThrottle(c *Cell) {
	const group, head = "/apis/flowcontrol.apiserver.k8s.io/v1/", "apiVersion: flowcontrol.apiserver.k8s.io/v1, metadata: {name: narrow}"
	kubeDo(c, http.MethodPost, group+"prioritylevelconfigurations", `{`+head+`, kind: PriorityLevelConfiguration,
  spec: {type: Limited, limited: {nominalConcurrencyShares: 0, borrowingLimitPercent: 0, limitResponse: {type: Reject}}}}`, nil)
	kubeDo(c, http.MethodPost, group+"flowschemas", `{`+head+`, kind: FlowSchema, spec: {priorityLevelConfiguration: {name: narrow}, matchingPrecedence: 100,
  rules: [{subjects: [{kind: ServiceAccount, serviceAccount: {namespace: shop, name: app}}],
    resourceRules: [{verbs: ["*"], apiGroups: ["*"], resources: [leases], namespaces: ["*"]}]}]}}`, nil)
	rejected := regexp.MustCompile(`apiserver_flowcontrol_rejected_requests_total\{flow_schema="narrow"`)
	c.AwaitRenewals()
	c.CheckOpenLockers() // a one-shot run fails if Retry-After exceeds the timeout of its try
	c.Await("a 429", func() bool {
		metrics, err := kubeOf(c).Do(c.Bounded(), http.MethodGet, "/metrics", "")
		return err == nil && rejected.MatchString(metrics)
	})
	kubeDo(c, http.MethodDelete, group+"flowschemas/narrow", "", nil)
}

// kubeUseGateways puts an HTTP proxy at each of two addresses. The first answers 503 while busy.
func kubeUseGateways(c *Cell, busy *atomic.Bool) {
	k := kubeOf(c)
	target, err := url.Parse(k.Server())
	c.Must(err)
	start := func(busy *atomic.Bool) *httptest.Server {
		proxy := &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) { r.SetURL(target) }, Transport: k.Transport(), FlushInterval: -1}
		gateway := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if busy.Load() {
				http.Error(w, "no healthy upstream", http.StatusServiceUnavailable)
			} else {
				proxy.ServeHTTP(w, r)
			}
		}))
		gateway.EnableHTTP2 = true
		gateway.StartTLS()
		c.Cleanup(gateway.Close)
		return gateway
	}
	first, second := start(busy), start(new(atomic.Bool))
	c.Move(k.Addrs()[0], first.Listener.Addr().String())
	kubeAddAddress(c, second.Listener.Addr().String())
	ca := filepath.Join(c.TempDir(), "ca")
	c.Must(os.WriteFile(ca, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: first.Certificate().Raw}), 0o600))
	kubeEditConfig(c, `tls-server-name: [^}]*`, fmt.Sprintf("tls-server-name: 127.0.0.1, certificate-authority: %q", ca))
}

func kubeTokenFile(c *Cell) string { return kubeOf(c).AppConfig + ".token" }

// kubeUseTokenFile gives the application a service account token in a file, as a pod has.
func kubeUseTokenFile(c *Cell) {
	kubeIssueToken(c, "first")
	kubeEditConfig(c, `token: "\w+"`, fmt.Sprintf("tokenFile: %q", kubeTokenFile(c)))
}

// kubeIssueToken writes a token that is valid for as long as a new Secret of that name exists.
func kubeIssueToken(c *Cell, secret string) {
	var issued struct{ Status struct{ Token string } }
	kubeDo(c, http.MethodPost, kubeNamespace+"/secrets", "{apiVersion: v1, kind: Secret, metadata: {name: "+secret+"}}", nil)
	kubeDo(c, http.MethodPost, kubeNamespace+"/serviceaccounts/app/token",
		"{apiVersion: authentication.k8s.io/v1, kind: TokenRequest, spec: {boundObjectRef: {apiVersion: v1, kind: Secret, name: "+secret+"}}}", &issued)
	for _, file := range []string{kubeTokenFile(c) + "." + secret, kubeTokenFile(c)} {
		c.Must(os.WriteFile(file, []byte(issued.Status.Token), 0o600))
	}
}

// kubeRevokeToken returns when the API server, which caches tokens for 10 s, rejects it.
func kubeRevokeToken(c *Cell, secret string) {
	token, err := os.ReadFile(kubeTokenFile(c) + "." + secret)
	c.Must(err)
	kubeDo(c, http.MethodDelete, kubeNamespace+"/secrets/"+secret, "", nil)
	c.Await("the token to be rejected", func() bool {
		request, err := http.NewRequestWithContext(c.Bounded(), http.MethodGet, kubeOf(c).Server()+"/version", http.NoBody)
		c.Must(err)
		request.Header.Set("Authorization", "Bearer "+string(token))
		response, err := kubeOf(c).Transport().RoundTrip(request)
		c.Must(err)
		c.Must(response.Body.Close())
		return response.StatusCode == http.StatusUnauthorized
	})
	c.Note("the token is rejected")
}

// kubeFillQuota also writes the quota's status, since no controller runs.
func kubeFillQuota(c *Cell) {
	const (
		limit = `{count/leases.coordination.k8s.io: "1"}`
		quota = `{apiVersion: v1, kind: ResourceQuota, metadata: {name: leases}, spec: {hard: ` + limit + `}, status: {hard: ` + limit + `, used: ` + limit + `}}`
	)
	useKnownName := func() {
		h, err := c.Open(c.Store.URL).Acquire(c.Bounded(), "known")
		c.Must(err)
		c.Must(h.Release(c.Bounded()))
	}
	useKnownName()
	kubeDo(c, http.MethodPost, kubeNamespace+"/resourcequotas", quota, nil)
	kubeDo(c, http.MethodPut, kubeNamespace+"/resourcequotas/leases/status", quota, nil)
	c.AwaitRenewals()
	c.CheckOpenLockers()
	useKnownName()
	kubeDo(c, http.MethodDelete, kubeNamespace+"/resourcequotas/leases", "", nil)
}

// kubeFillEtcd raises the alarm that etcd raises at its quota, for longer than the TTL.
func kubeFillEtcd(c *Cell) {
	kubeAlarm(c, kubeOf(c).Etcd, "ACTIVATE")
	time.Sleep(lock.DefaultTTL + time.Second)
	kubeAlarm(c, kubeOf(c).Etcd, "DEACTIVATE")
}

func kubeAlarm(c *Cell, etcd *testserver.Etcd, action string) {
	request, err := http.NewRequestWithContext(c.Bounded(), http.MethodPost, "http://"+etcd.Addrs()[0]+"/v3/maintenance/alarm",
		strings.NewReader(`{"action": "`+action+`", "alarm": "NOSPACE", "memberID": "1"}`))
	c.Must(err)
	response, err := kubeOf(c).Transport().RoundTrip(request)
	c.Must(err)
	c.Must(response.Body.Close())
	if response.StatusCode != http.StatusOK {
		c.Fatal(problemMark, "etcd answers ", response.Status)
	}
}
