package kubernetes

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"regexp"
	"testing"

	coordination "k8s.io/api/coordination/v1"

	"github.com/interlock-go/lock/conformance"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/stores/lease"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

const (
	page       = "../docs/backends/kubernetes.md"
	leasesPath = apiPath + "/namespaces/shop/leases"
)

func pathOf(name string) string { return leasesPath + "/" + leaseName(lease.Key("", name)) }

func getLease(ctx context.Context, k *testserver.Kubernetes, name string) (object coordination.Lease, err error) {
	reply, err := k.Do(ctx, http.MethodGet, pathOf(name), "")
	if err != nil {
		return object, err
	}
	return object, json.Unmarshal([]byte(reply), &object)
}

// TestConformance_Extra runs with the Role of the manual.
func TestConformance_Extra(t *testing.T) {
	server := regexp.MustCompile(`server=https://([^&]*)`)
	conformance.Run(t, conformance.Subject{
		Start: func(context.Context) (*conformance.Server, error) {
			k := testserver.NeedKubernetes(t)
			return &conformance.Server{
				URL:   k.Deploy(t, page) + "&server=" + k.Server(),
				Pause: k.Pause, Resume: k.Resume, Kill: k.Kill, Restart: k.Restart,
				Steal: func(ctx context.Context, name string) error {
					_, err := k.Do(ctx, http.MethodDelete, pathOf(name), "")
					return err
				},
				Residue: func(ctx context.Context, name string) ([]string, error) {
					object, err := getLease(ctx, k, name)
					if err != nil && !errors.Is(err, testserver.ErrNotFound) {
						return nil, err
					}
					return expect.LiveEntries(object.Annotations[annotationRecord])
				},
			}, nil
		},
		WithAddr: func(url, addr string) (string, error) {
			return server.ReplaceAllLiteralString(url, "server=https://"+addr), nil
		},
		ServerAddr:   func(url string) (string, error) { return server.FindStringSubmatch(url)[1], nil },
		SmallestPool: func(url string) string { return url },
		Maintenance:  true,
		Without:      []string{"Login"}, // a URL has no password
	})
}
