//go:build unix

package acceptance

import (
	"testing"

	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/test/internal/catalog"
)

// stores has a set-up for each URL scheme. For S3 that is MinIO: SeaweedFS takes no write for
// 20 s after each start, and delays by a second each write that overlaps another.
var stores = func() map[string]catalog.Setup {
	all := catalog.Stores()
	all["s3"] = catalog.Named("s3-minio")
	return all
}()

// replicated returns a store's set-up with three members where it has a quorum of its own.
func replicated(store string) catalog.Setup {
	switch store {
	case "etcd", "zookeeper":
		return catalog.Named(store + "-cluster")
	case "mongodb":
		return catalog.Named("mongodb-replica-set")
	}
	return stores[store]
}

// deployment is a running store.
type deployment struct {
	*catalog.Deployment

	database *testserver.Postgres // for the data of applications
	env      []string             // which its clients need beside the URL
}

func deploy(t testing.TB, s catalog.Setup, o catalog.Options) *deployment {
	d := new(deployment)
	startups.do(func() { d.Deployment = s.Deploy(t, o) })
	return d
}
