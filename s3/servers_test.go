package s3

import (
	"encoding/json"
	"strings"
	"testing"

	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func TestServers_Extra(t *testing.T) {
	for name, c := range map[string]struct {
		need      func(testing.TB) *testserver.S3
		mayDelete bool
	}{"SeaweedFS": {testserver.NeedSeaweedFS, true}, "MinIO": {testserver.NeedMinIO, false}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			server := c.need(t)
			url := deploy(t, server)
			s, _ := openStore(t, url)
			if _, err := s.bucket.Sweep(expect.Context(t)); err != nil || s.bucket.mayDelete != c.mayDelete {
				t.Errorf("mayDelete is %v, and a sweep gives %v", s.bucket.mayDelete, err)
			}
			admin := adminURL(server)
			for wrong, says := range map[string]string{
				strings.Replace(admin, "@shop", "@missing", 1):  "aws s3 mb s3://missing",
				strings.Replace(url, "/locks", "/other", 1):     "arn:aws:s3:::shop/other/*",
				strings.Replace(url, "//app", "//nobody", 1):    "rejects the credentials",
				strings.Replace(url, "@shop", "S3CR3T@shop", 1): "rejects the credentials",
			} {
				_, err := lock.Open(expect.Context(t), wrong)
				wantError(t, err, lock.ErrRefused, says)
			}
			if findings := doctor(t, url); !says(findings, "versioning and lifecycle rules") {
				t.Errorf("with the minimal policy doctor finds %+v", findings)
			}
			checkLifecycleFindings(t, admin)
		})
	}
}

func checkLifecycleFindings(t *testing.T, url string) {
	s, l := openStore(t, url)
	ctx, client, bucket := expect.Context(t), s.bucket.client, &s.bucket.name
	want := func(keepsVersions, deletes bool) {
		t.Helper()
		if f := doctor(t, url); says(f, "is versioned") != keepsVersions || says(f, "expires or archives") != deletes || says(f, "versioning and lifecycle rules") {
			t.Errorf("doctor finds %+v", f)
		}
	}
	setRule := func(rule types.LifecycleRule) {
		t.Helper()
		_, err := client.PutBucketLifecycleConfiguration(ctx, &awss3.PutBucketLifecycleConfigurationInput{
			Bucket: bucket, LifecycleConfiguration: &types.BucketLifecycleConfiguration{Rules: []types.LifecycleRule{rule}},
		})
		expect.OK(t, err)
	}
	want(false, false)
	_, err := client.PutBucketVersioning(ctx, &awss3.PutBucketVersioningInput{
		Bucket: bucket, VersioningConfiguration: &types.VersioningConfiguration{Status: types.BucketVersioningStatusEnabled},
	})
	expect.OK(t, err)
	want(true, false)
	takeAndRelease(t, l, strings.Repeat("n", 512))

	var rule types.LifecycleRule
	_, text := printed(t)
	expect.OK(t, json.Unmarshal([]byte(text), &rule))
	setRule(rule)
	want(false, false)
	rule.Filter.Prefix = new("other/")
	setRule(rule)
	want(true, false)
	rule.Filter.Prefix, rule.Expiration = new(""), &types.LifecycleExpiration{Days: new(int32(30))}
	setRule(rule)
	want(false, true)
}
