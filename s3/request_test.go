package s3

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// tokenService gives credentials for an hour. Their session token is the time of their expiry.
type tokenService struct {
	down   atomic.Bool
	issued atomic.Int64
}

// UsesRefreshLifecycle makes the SDK cache the credentials as it does those of STS.
func (*tokenService) UsesRefreshLifecycle() bool { return true }

func (s *tokenService) Retrieve(context.Context) (aws.Credentials, error) {
	if s.down.Load() {
		return aws.Credentials{}, errors.New("the token service is down")
	}
	expires := time.Now().Add(time.Hour)
	return aws.Credentials{
		AccessKeyID: strings.Repeat("k", int(s.issued.Add(1))), SecretAccessKey: "S3CR3T",
		SessionToken: expires.Format(time.RFC3339), CanExpire: true, Expires: expires,
	}, nil
}

func TestTryAcquire_CredentialsExpireWhileTheirSourceIsDown(t *testing.T) {
	for code, status := range map[string]int{"ExpiredToken": 400, "InvalidAccessKeyId": 403, "AccessDenied": 403} {
		t.Run(code, func(t *testing.T) {
			inMemory(t, func(t *testing.T, m *memoryMock) {
				m.setFault(func(w http.ResponseWriter, r *http.Request) bool {
					expires, _ := time.Parse(time.RFC3339, r.Header.Get("X-Amz-Security-Token"))
					expired := time.Now().After(expires)
					if expired {
						reject(w, status, code)
					}
					return expired
				})
				source := new(tokenService)
				client := awss3.New(awss3.Options{Region: "us-east-1", BaseEndpoint: new(m.endpoint), UsePathStyle: true, HTTPClient: m, Credentials: source})
				l, err := New(expect.Context(t), client, Options{Bucket: "shop"})
				expect.OK(t, err)
				defer l.Close()

				source.down.Store(true)
				time.Sleep(2 * time.Hour)
				_, err = l.TryAcquire(expect.Context(t), "name")
				wantError(t, err, lock.ErrUnavailable, "")
				source.down.Store(false)
				takeAndRelease(t, l, "name")

				m.failNext(-1, http.MethodGet, http.StatusForbidden, "AccessDenied")
				_, err = l.TryAcquire(expect.Context(t), "other")
				if wantError(t, err, lock.ErrRefused, "is denied"); source.issued.Load() != 2 {
					t.Errorf("credentials were issued %d times, but only the first expired", source.issued.Load())
				}
			})
		})
	}
}
