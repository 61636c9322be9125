package s3

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"os"
	"regexp"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/conformance"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/stores/lease"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

const page = "../docs/backends/s3.md"

func TestMain(m *testing.M) {
	testserver.IsolateAWS()
	expect.LongTestsByName()
	m.Run()
}

// printed returns the JSON blocks of the page: the policy, and the lifecycle rule.
func printed(t *testing.T) (policy, rule string) {
	t.Helper()
	text, err := os.ReadFile(page)
	expect.OK(t, err)
	blocks := regexp.MustCompile("(?s)```json\r?\n(.*?)```").FindAllStringSubmatch(string(text), -1)
	if len(blocks) != 2 {
		t.Fatalf("%s has %d JSON blocks", page, len(blocks))
	}
	return blocks[0][1], blocks[1][1]
}

// deploy creates a user with the page's policy, and returns its URL.
func deploy(t *testing.T, server *testserver.S3) string {
	t.Helper()
	policy, _ := printed(t)
	expect.OK(t, server.AddUserWithPolicy(expect.Context(t), "app", "s3cret-of-the-app", policy))
	return "s3://app:s3cret-of-the-app@shop/locks?endpoint=" + server.Endpoint()
}

func pathOf(name string) string {
	b := bucket{folder: "locks/"}
	return (&url.URL{Path: "/shop/" + b.objectName(lease.Key("", name))}).EscapedPath()
}

func stealByDelete(ctx context.Context, s *testserver.S3, name string) error {
	_, err := s.Do(ctx, http.MethodDelete, pathOf(name), "")
	return err
}

// stealByOverwrite leaves a record with no holder, no token and a new ETag. On MinIO a write
// in flight, such as a renewal or a hedged copy, would undo a DELETE.
func stealByOverwrite(ctx context.Context, s *testserver.S3, name string) error {
	_, err := s.Do(ctx, http.MethodPut, pathOf(name), probeChange("", "").Data)
	return err
}

func subject(t *testing.T, need func(testing.TB) *testserver.S3, steal func(context.Context, *testserver.S3, string) error) conformance.Subject {
	endpoint := regexp.MustCompile(`endpoint=http://([^&]*)`)
	return conformance.Subject{
		Start: func(context.Context) (*conformance.Server, error) {
			s := need(t)
			policy, _ := printed(t)
			return &conformance.Server{
				URL:   deploy(t, s),
				Pause: s.Pause, Resume: s.Resume, Kill: s.Kill, Restart: s.Restart,
				Login: func(ctx context.Context, user, password string) error {
					return s.AddUserWithPolicy(ctx, user, password, policy)
				},
				Steal: func(ctx context.Context, name string) error { return steal(ctx, s, name) },
				Residue: func(ctx context.Context, name string) ([]string, error) {
					record, err := s.Do(ctx, http.MethodGet, pathOf(name), "")
					if err != nil && !errors.Is(err, testserver.ErrNotFound) {
						return nil, err
					}
					return expect.LiveEntries(record)
				},
			}, nil
		},
		WithAddr: func(url, addr string) (string, error) {
			return endpoint.ReplaceAllLiteralString(url, "endpoint=http://"+addr), nil
		},
		ServerAddr:   func(url string) (string, error) { return endpoint.FindStringSubmatch(url)[1], nil },
		SmallestPool: func(url string) string { return url },
		Maintenance:  true,
	}
}

func TestConformance_SeaweedFS_Extra(t *testing.T) {
	conformance.Run(t, subject(t, testserver.NeedSeaweedFS, stealByDelete))
}

func TestConformance_MinIO_Extra(t *testing.T) {
	s := subject(t, testserver.NeedMinIO, stealByOverwrite)
	s.Maintenance = false // its checks are of the client alone
	conformance.Run(t, s)
}

// With no write in flight, the rules for a theft hold for a DELETE too.
func TestConformance_MinIO_DeletionIsTold_Extra(t *testing.T) {
	server := testserver.NeedMinIO(t)
	s, l := openStore(t, deploy(t, server))
	for range maxCopies {
		s.bucket.hedging.copies <- struct{}{} // so that no write is hedged
	}
	var last lock.Token
	stolen := func() *lock.Handle {
		h, err := l.Acquire(expect.Context(t), "name", lock.WithToken(), lock.TTL(time.Hour))
		expect.OK(t, err)
		token, _ := h.Token()
		if token <= last {
			t.Errorf("the token was %d, and %d after the deletion", last, token)
		}
		last = token
		expect.OK(t, stealByDelete(expect.Context(t), server, "name"))
		return h
	}
	wantError(t, stolen().Release(expect.Context(t)), lock.ErrLost, "")
	wantError(t, stolen().Extend(expect.Context(t), 2*time.Hour), lock.ErrLost, "")
}
