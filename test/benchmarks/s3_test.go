package benchmarks

import (
	"context"
	"crypto/rand"
	"net/http"
	"net/url"
	"path"
	"strings"
	"sync"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/interlock-go/lock/test/internal/catalog"
)

var (
	s3Bare = contestant{name: "bare: two conditional writes", endless: true, open: openS3Bare}

	s3Rows         = []contestant{s3Bare, interlockURL}
	s3PairTable    = &table{name: "S3Pair", columns: pairTableColumns(s3Bare), rows: s3Rows}
	s3CallersTable = &table{name: "S3Callers", columns: callersColumns(s3Bare), rows: s3Rows}
)

func BenchmarkS3(b *testing.B) {
	runWorkloads(b, s3Server(b),
		pair(s3PairTable, 4*pairSlice),
		callers(s3CallersTable, 32, long),
	)
}

func s3Server(b *testing.B) string { return catalog.Named("s3").Deploy(b, catalog.Options{}).URL }

// s3BareClient remembers each object's ETag, so it never reads. It cannot wait.
type s3BareClient struct {
	c              *awss3.Client
	transport      *http.Transport
	bucket, folder string
	etags          sync.Map // by key
}

type s3BareHold struct {
	c   *s3BareClient
	key string
}

func openS3Bare(_ context.Context, rawURL string, o options) (client, error) {
	u, err := url.Parse(rawURL)
	if err != nil {
		return nil, err
	}
	secret, _ := u.User.Password()
	transport := &http.Transport{MaxIdleConnsPerHost: o.callers}
	c := awss3.New(awss3.Options{
		BaseEndpoint: new(u.Query().Get("endpoint")), UsePathStyle: true, Region: "us-east-1",
		HTTPClient: &http.Client{Transport: transport},
		Credentials: aws.CredentialsProviderFunc(func(context.Context) (aws.Credentials, error) {
			return aws.Credentials{AccessKeyID: u.User.Username(), SecretAccessKey: secret}, nil
		}),
	})
	return &s3BareClient{c: c, transport: transport, bucket: u.Host, folder: strings.Trim(u.Path, "/")}, nil
}

func (c *s3BareClient) acquire(ctx context.Context, name string) (hold, error) {
	key := path.Join(c.folder, "bare-"+name)
	return s3BareHold{c, key}, c.put(ctx, key, "held by "+rand.Text())
}

func (h s3BareHold) Release(ctx context.Context) error {
	return h.c.put(ctx, h.key, "released by "+rand.Text())
}

func (c *s3BareClient) put(ctx context.Context, key, body string) error {
	in := &awss3.PutObjectInput{Bucket: &c.bucket, Key: &key, Body: strings.NewReader(body)}
	last, _ := c.etags.Load(key)
	if in.IfMatch, _ = last.(*string); in.IfMatch == nil {
		in.IfNoneMatch = new("*")
	}
	out, err := c.c.PutObject(ctx, in)
	if err == nil {
		c.etags.Store(key, out.ETag)
	}
	return err
}

func (c *s3BareClient) close() error {
	c.transport.CloseIdleConnections()
	return nil
}
