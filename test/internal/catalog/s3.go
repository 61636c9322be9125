package catalog

import (
	"testing"

	"github.com/interlock-go/lock/internal/harness/testserver"
	_ "github.com/interlock-go/lock/s3" // its scheme
)

// Whoever can open an s3 URL must not reach Amazon by the SDK's defaults.
func init() { testserver.IsolateAWS() }

func s3Setups() []Setup {
	return []Setup{
		{Name: "s3", Page: "s3", Extra: true, deploy: deployS3(testserver.NeedSeaweedFS)},
		{Name: "s3-minio", Page: "s3", Extra: true, deploy: deployS3(testserver.NeedMinIO)},
	}
}

// S3 is the Admin of SeaweedFS and MinIO. Its method Do acts as the administrator.
type S3 struct {
	*testserver.S3

	Policy string // of User, as the page prints it
}

func deployS3(need func(testing.TB) *testserver.S3) func(testing.TB, Options) *Deployment {
	return func(t testing.TB, o Options) *Deployment {
		s := &S3{S3: need(t), Policy: Printed(t, PagePath("s3"), "(?s)```json\n(.*?)```")[0][1]}
		if o.NoLogin {
			must(t, s.AddUser(bounded(t), User, Password, "s3:*"))
		} else {
			must(t, s.AddUserWithPolicy(bounded(t), User, Password, s.Policy))
		}
		d := &Deployment{URL: loginURL("s3", testserver.S3Bucket) + "/locks?endpoint=", Servers: servers(s.Members), Admin: s}
		switch {
		case !o.TLS:
			d.URL += "http://" + o.Route(s.Addrs()[0])
		case s.Certs == nil:
			t.Fatal("this server is not set up for TLS")
		default:
			d.URL += "https://" + o.Route(s.TLSAddr)
			d.Certs = s.Certs
		}
		d.FencedURL = d.URL
		return d
	}
}
