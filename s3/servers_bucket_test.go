package s3

import (
	"encoding/json"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/contract"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func adminURL(server *testserver.S3) string {
	return "s3://" + testserver.S3AdminKey + ":" + testserver.S3AdminSecret + "@shop/locks?endpoint=" + server.Endpoint()
}

func TestOpen_RaceOnRealServers_Extra(t *testing.T) {
	for name, c := range map[string]struct {
		need   func(testing.TB) *testserver.S3
		atomic bool
		alone  int // Opens, one after the other
	}{
		"SeaweedFS 4.09": {testserver.NeedNonAtomicSeaweedFS, false, 40},
		"SeaweedFS":      {testserver.NeedSeaweedFS, true, 4},
		"MinIO":          {testserver.NeedMinIO, true, 4},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			url := adminURL(c.need(t))
			open := func(url string) {
				l, err := lock.Open(expect.Context(t), url)
				if err == nil {
					l.Close()
				}
				if !c.atomic {
					wantError(t, err, lock.ErrUnsupported, "not atomic")
				} else if err != nil {
					t.Error(err)
				}
			}
			began := time.Now()
			for i := range c.alone {
				open(fmt.Sprint(url, "&prefix=p", i))
			}
			t.Logf("an Open that races takes %v", time.Since(began)/time.Duration(c.alone))
			var wg sync.WaitGroup
			for range 12 {
				wg.Go(func() { open(url) })
			}
			wg.Wait()
			if findings := doctor(t, url); says(findings, "not atomic") == c.atomic {
				t.Errorf("doctor finds %+v", findings)
			}
		})
	}
}

func TestBucketSettings_MinIO_Extra(t *testing.T) {
	server := testserver.NeedMinIO(t)
	admin, _ := openStore(t, adminURL(server))
	client, url := admin.bucket.client, deploy(t, server)
	policy, versionsRule := printed(t)
	excludes := func(t *testing.T, url string) {
		t.Helper()
		_, holder := openStore(t, url)
		_, rival := openStore(t, url)
		h, err := holder.TryAcquire(expect.Context(t), "name")
		expect.OK(t, err)
		expect.OK(t, h.Confirm(expect.Context(t)))
		_, err = rival.TryAcquire(expect.Context(t), "name")
		wantError(t, err, lock.ErrHeld, "")
		if e, err := lock.Inspect(expect.Context(t), rival, "name"); err != nil || len(e) != 1 {
			t.Errorf("Inspect gives %v, %v", e, err)
		}
		expect.OK(t, h.Release(expect.Context(t)))
		takeAndRelease(t, rival, "name")
	}
	for query, header := range map[string]string{"ssetype=AES256": "", "kmskeyid=locks": "-aws-kms-key-id"} {
		t.Run(query, func(t *testing.T) {
			strict := strings.Replace(policy, "[", `[{"Effect": "Deny", "Action": ["s3:PutObject"], "Resource": ["arn:aws:s3:::shop/*"],
				"Condition": {"Null": {"s3:x-amz-server-side-encryption`+header+`": "true"}}},`, 1)
			expect.OK(t, server.AddUserWithPolicy(expect.Context(t), "strict", "S3CR3T-strict", strict))
			url := "s3://strict:S3CR3T-strict@shop/locks?endpoint=" + server.Endpoint()
			_, err := lock.Open(expect.Context(t), url)
			wantError(t, err, lock.ErrRefused, "set ssetype=")
			excludes(t, url+"&"+query)
		})
	}
	t.Run("unknown key", func(t *testing.T) {
		_, err := lock.Open(expect.Context(t), url+"&kmskeyid=unknown")
		wantError(t, err, lock.ErrRefused, "check kmskeyid")
	})
	t.Run("read-only user", func(t *testing.T) {
		expect.OK(t, server.AddUser(expect.Context(t), "reader", "S3CR3T-reader", "s3:GetObject", "s3:ListBucket"))
		l, err := lock.Open(contract.WithReadOnly(expect.Context(t)), "s3://reader:S3CR3T-reader@shop/locks?endpoint="+server.Endpoint())
		expect.OK(t, err)
		defer l.Close()
		for e, err := range lock.List(expect.Context(t), l, "") {
			t.Errorf("List gives %v, %v", e, err)
		}
	})
	t.Run("Object Lock", func(t *testing.T) {
		_, err := client.CreateBucket(expect.Context(t), &awss3.CreateBucketInput{Bucket: new("vault"), ObjectLockEnabledForBucket: new(true)})
		expect.OK(t, err)
		_, err = client.PutObjectLockConfiguration(expect.Context(t), &awss3.PutObjectLockConfigurationInput{
			Bucket: new("vault"), ObjectLockConfiguration: &types.ObjectLockConfiguration{
				ObjectLockEnabled: types.ObjectLockEnabledEnabled,
				Rule:              &types.ObjectLockRule{DefaultRetention: &types.DefaultRetention{Mode: types.ObjectLockRetentionModeCompliance, Days: new(int32(1))}},
			},
		})
		expect.OK(t, err)
		expect.OK(t, server.AddUserWithPolicy(expect.Context(t), "vault", "S3CR3T-vault", strings.ReplaceAll(policy, ":shop", ":vault")))
		excludes(t, "s3://vault:S3CR3T-vault@vault/locks?endpoint="+server.Endpoint())
	})
	t.Run("expiry", func(t *testing.T) {
		for text, warns := range map[string]bool{versionsRule: false, `{"ID": "weekly", "Status": "Enabled", "Filter": {"Prefix": ""}, "Expiration": {"Days": 7}}`: true} {
			rules := make([]types.LifecycleRule, 1)
			expect.OK(t, json.Unmarshal([]byte(text), &rules[0]))
			_, err := client.PutBucketLifecycleConfiguration(expect.Context(t), &awss3.PutBucketLifecycleConfigurationInput{
				Bucket: new("shop"), LifecycleConfiguration: &types.BucketLifecycleConfiguration{Rules: rules},
			})
			expect.OK(t, err)
			s, _ := openStore(t, url)
			warner, ok := any(s).(driver.Warner)
			if f := doctor(t, url); (ok && len(warner.Warnings()) > 0) != warns || says(f, `"weekly" expires`) != warns {
				t.Errorf("Open and doctor should warn of %s: %v; doctor finds %+v", text, warns, f)
			}
		}
	})
}
