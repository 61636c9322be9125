package catalog

import (
	"strconv"
	"strings"
	"testing"

	"github.com/interlock-go/lock/internal/harness/testserver"
	_ "github.com/interlock-go/lock/kubernetes" // its scheme
)

func kubernetesSetups() []Setup {
	return []Setup{{Name: "kubernetes", Page: "kubernetes", Extra: true, deploy: deployKubernetes}}
}

// Kubernetes is the Admin of Kubernetes. Its method Do acts as the administrator.
type Kubernetes struct {
	*testserver.Kubernetes

	AppConfig string // the path of the URL's kubeconfig
}

func deployKubernetes(t testing.TB, o Options) *Deployment {
	k := &Kubernetes{Kubernetes: testserver.NeedKubernetes(t)}
	url := k.Deploy(t, PagePath("kubernetes"))
	_, k.AppConfig, _ = strings.Cut(url, "kubeconfig=")
	if route := "https://" + o.Route(k.Addrs()[0]); route != k.Server() {
		editFile(t, k.AppConfig, func(text string) string {
			return strings.Replace(text, strconv.Quote(k.Server()), strconv.Quote(route)+", tls-server-name: localhost", 1)
		})
	}
	return &Deployment{URL: url, FencedURL: url, Servers: servers(k.Members), Admin: k}
}
