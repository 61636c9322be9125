package s3

import (
	"errors"
	"net/http"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// parseBucket dials nothing.
func parseBucket(t *testing.T, query string) (*bucket, error) {
	t.Helper()
	u, _, err := driver.Find("s3a://key:S3CR3T@shop?aws_region=us-east-2&" + query)
	expect.OK(t, err)
	b, err := bucketFromURL(expect.Context(t), u)
	if err == nil {
		t.Cleanup(b.conn.close)
	}
	return b, err
}

func TestURL_OtherSpellings_SelectTheEndpoint(t *testing.T) {
	for query, want := range map[string]string{
		"endpoint=localhost:1&disable_https=true&use_path_style=true&awssdk=v2":           "http://localhost:1/shop/",
		"endpoint=http://localhost:1&disableSSL=True&s3ForcePathStyle=1&skipVerify=false": "http://localhost:1/shop/",
		"endpoint_url=localhost:1&use_ssl=true&force-path-style=false":                    "https://shop.localhost:1/",
	} {
		b, err := parseBucket(t, query)
		expect.OK(t, err)
		var got string
		record := clientFunc(func(r *http.Request) (*http.Response, error) {
			got = r.URL.String()
			return nil, errors.New("not sent")
		})
		b.client.GetObject(expect.Context(t), &awss3.GetObjectInput{Bucket: &b.name, Key: new("k")}, func(o *awss3.Options) { o.HTTPClient = record })
		if !strings.HasPrefix(got, want) {
			t.Errorf("%s: got %s, want %s", query, got, want)
		}
	}
}

func TestConfigureEndpoint_FIPSAndDualStack_ReachTheClient(t *testing.T) {
	u, err := driver.ParseURL("s3://shop?fips=true&use_dualstack_endpoint=true&disable_https=false")
	expect.OK(t, err)
	var client awss3.Options
	expect.OK(t, configureEndpoint(&client, spellings.Read(u)))
	if o := client.EndpointOptions; o.UseFIPSEndpoint != aws.FIPSEndpointStateEnabled || o.UseDualStackEndpoint != aws.DualStackEndpointStateEnabled {
		t.Errorf("got %+v, want both enabled", o)
	}
}

func TestURL_SecurityThatCannotBeHonoured_IsRefused(t *testing.T) {
	for query, says := range map[string]string{
		"disable_https=false":                  "conflicts with the endpoint",
		"ca=S3CR3T":                            "require TLS",
		"fips=true":                            "fips",
		"path_style=true&use_path_style=false": "conflicts",
		"skipVerify=true":                      "ca=FILE",
		"secret_key=S3CR3T":                    "ACCESS_KEY:SECRET@",
		"sseCustomerKey=S3CR3T":                "ssetype",
		"encrypt=true":                         "ssetype",
		"sse=AES256&kms_key_id=a":              "uses no KMS key",
		"role_arn=a":                           "profile=NAME",
	} {
		_, err := parseBucket(t, "endpoint=http://127.0.0.1:1&"+query)
		wantError(t, err, lock.ErrInvalid, says)
	}
}
