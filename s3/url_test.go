package s3

import (
	"context"
	"crypto/tls"
	"encoding/pem"
	"io"
	"log"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func TestURL_Mistakes(t *testing.T) {
	const closed = "endpoint=http://127.0.0.1:1"
	for url, says := range map[string]string{
		"s3://?" + closed:                                      "expected s3://bucket/folder",
		"s3://127.0.0.1:9000/shop":                             "parameter endpoint=",
		"s3://a,b?" + closed:                                   "expected s3://bucket/folder",
		"s3://key@shop?" + closed:                              "ACCESS_KEY:SECRET",
		"s3://:S3CR3T@shop?" + closed:                          "ACCESS_KEY:SECRET",
		"s3://key:S3CR3T/x@shop?" + closed:                     "%2F",
		"s3://shop?endpoint=":                                  "https://host:port",
		"s3://shop?endpoint=127.0.0.1:9000":                    "https://host:port",
		"s3://shop?endpoint=http://127.0.0.1:99999":            "https://host:port",
		"s3://shop?endpoint=http://key:S3CR3T%40127.0.0.1":     "https://host:port",
		"s3://shop?" + closed + "/shop/":                       "remove the bucket's name",
		"s3://shop?region=a/b&" + closed:                       "eu-west-1",
		"s3://shop?regoin=a&" + closed:                         `did you mean "region"`,
		"s3://shop?profile=none&" + closed:                     "none",
		"s3://shop/a//b?" + closed:                             "folder",
		"s3://shop/a/../b?" + closed:                           "folder",
		"s3://shop/" + strings.Repeat("f", 513) + "?" + closed: "maximum of 512",
		"s3://shop?ssetype=kms&" + closed:                      "one of: AES256",
		"s3://shop?ssetype=AES256&kmskeyid=a&" + closed:        "uses no KMS key",
		"s3://shop?kmskeyid=&" + closed:                        "must not be empty",
		"s3://shop?kmskeyid=a%20b&" + closed:                   "without spaces",
		"s3://x.mrap?" + closed:                                "Multi-Region",
	} {
		_, err := lock.Open(expect.Context(t), url)
		wantError(t, err, lock.ErrInvalid, says)
	}
}

func TestURL_Folders(t *testing.T) {
	for path, want := range map[string]string{"": "", "/": "", "/a/b/": "a/b/", "/my%20locks/é": "my locks/é/"} {
		m := startMock(t)
		_, l := openStore(t, "s3://shop"+path+"?prefix=p&endpoint="+m.URL+"/")
		if takeAndRelease(t, l, "name"); !slices.Equal(m.records(), []string{want + "p!name.json"}) {
			t.Errorf("the path %q gives %q", path, m.names())
		}
	}
}

func writeFile(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "file")
	expect.OK(t, os.WriteFile(path, []byte(text), 0o600))
	return path
}

func TestURL_UsualConfiguration(t *testing.T) {
	m := startMock(t)
	var signed atomic.Pointer[string]
	m.setFault(func(_ http.ResponseWriter, r *http.Request) bool {
		signed.Store(new(r.Header.Get("Authorization")))
		return false
	})
	t.Setenv("AWS_ENDPOINT_URL", m.URL)
	t.Setenv("AWS_ACCESS_KEY_ID", "from-environment")
	t.Setenv("AWS_CONFIG_FILE", writeFile(t, "[profile ci]\nregion=eu-north-1\naws_access_key_id=from-profile\naws_secret_access_key=S3CR3T\n"))
	for url, want := range map[string][2]string{
		"s3://shop":                             {"from-environment", "us-east-1"},
		"s3://shop?profile=ci":                  {"from-profile", "eu-north-1"},
		"s3://from-url:S3CR3T@shop?region=auto": {"from-url", "auto"},
	} {
		if openStore(t, url); !strings.Contains(*signed.Load(), "="+want[0]+"/") || !strings.Contains(*signed.Load(), "/"+want[1]+"/") {
			t.Errorf("%s signs with %s", url, *signed.Load())
		}
	}
	t.Setenv("AWS_ACCESS_KEY_ID", "")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "")
	_, err := lock.Open(expect.Context(t), "s3://shop")
	wantError(t, err, lock.ErrRefused, "no credentials were found")
}

func TestURL_TLS(t *testing.T) {
	m := newMock(t)
	m.EnableHTTP2, m.Config.ErrorLog = true, log.New(io.Discard, "", 0)
	m.TLS = &tls.Config{NextProtos: []string{"h2", "http/1.1"}}
	m.StartTLS()
	_, err := lock.Open(expect.Context(t), m.url())
	wantError(t, err, lock.ErrRefused, "certificate")
	ca := writeFile(t, string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: m.Certificate().Raw})))
	s, l := openStore(t, m.url()+"&ca="+ca)
	// Replace needs a connection, and net/http drops its own if a busy machine stalls the writer for 50 ms.
	old, err := s.bucket.conn.dialer.Dial(expect.Context(t), "tcp", m.Listener.Addr().String())
	expect.OK(t, err)
	defer old.Close()
	before := s.bucket.conn.transport.Load()
	s.bucket.conn.dialer.Replace("")
	expect.Within(t, 20*time.Second, "a new connection works", func() bool { return s.bucket.conn.transport.Load() != before })
	takeAndRelease(t, l, "name")
	t.Setenv("AWS_CA_BUNDLE", ca)
	openStore(t, m.url())
}

func TestNew_UsersClient(t *testing.T) {
	m, ctx := startMock(t), expect.Context(t)
	var retrieved atomic.Int64
	client := awss3.New(awss3.Options{
		Region: "us-east-1", BaseEndpoint: &m.URL, UsePathStyle: true, RetryMaxAttempts: 10,
		Credentials: aws.NewCredentialsCache(aws.CredentialsProviderFunc(func(context.Context) (aws.Credentials, error) {
			retrieved.Add(1)
			return aws.Credentials{AccessKeyID: "key", SecretAccessKey: "S3CR3T"}, nil
		})),
	})
	for says, o := range map[string]Options{"no bucket": {}, "has a slash": {Bucket: "s3://shop"}} {
		_, err := New(ctx, client, o)
		wantError(t, err, lock.ErrInvalid, says)
	}
	l, err := New(ctx, client, Options{Bucket: "shop", Folder: "/locks/"})
	expect.OK(t, err)
	_, err = l.TryAcquire(ctx, "name")
	expect.OK(t, err)
	_, other := openStore(t, m.url())
	_, err = other.TryAcquire(ctx, "name")
	wantError(t, err, lock.ErrHeld, "")

	m.failNext(1, http.MethodGet, http.StatusBadRequest, "ExpiredToken")
	_, err = l.TryAcquire(ctx, "other")
	wantError(t, err, lock.ErrUnavailable, "ExpiredToken")
	if takeAndRelease(t, l, "other"); retrieved.Load() != 2 {
		t.Errorf("the credentials were retrieved %d times", retrieved.Load())
	}
	expect.OK(t, l.Close())
	if _, err := client.ListObjectsV2(ctx, &awss3.ListObjectsV2Input{Bucket: new("shop")}); err != nil || client.Options().Retryer.MaxAttempts() != 10 {
		t.Errorf("the client afterwards: %d attempts, %v", client.Options().Retryer.MaxAttempts(), err)
	}
}
