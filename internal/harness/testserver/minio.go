package testserver

import (
	"archive/zip"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/interlock-go/lock/internal/harness/child"
)

// NeedMinIO starts a server with one drive for a test, and ends it with it. Without one the
// test is skipped, loudly.
func NeedMinIO(t testing.TB) *S3 {
	t.Helper()
	return needS3(t, "MinIO", "INTERLOCK_MINIO", startMinIO)
}

func startMinIO(ctx context.Context, program string) (_ *S3, err error) {
	port, err := freePort(ctx, false)
	if err != nil {
		return nil, err
	}
	dir, err := os.MkdirTemp("", "interlock-minio-")
	if err != nil {
		return nil, err
	}
	p := &process{tempDir: dir, Server: child.Server{
		Path: program, Dir: dir, LogFile: filepath.Join(dir, "log"),
		Args: []string{"server", "--quiet", "--address", loopback(port), "--certs-dir", filepath.Join(dir, "certs"), filepath.Join(dir, "data")},
		Env: []string{
			"MINIO_ROOT_USER=" + S3AdminKey, "MINIO_ROOT_PASSWORD=" + S3AdminSecret,
			"MINIO_UPDATE=off", "MINIO_CALLHOME_ENABLE=off", "MINIO_BROWSER=off", "HOME=" + dir,
			"MINIO_KMS_SECRET_KEY=locks:" + strings.Repeat("A", 43) + "=", // a key named locks, for requests that ask for encryption
		},
	}}
	s := new(S3)
	s.admin = minIO{s}
	s.Members = Members{{addr: loopback(port), dir: dir, host: p, probe: func(ctx context.Context, _ string) error {
		// This call waits for the first load of the users, which drops those that are added meanwhile.
		_, err := s.Do(ctx, http.MethodGet, minIOAdmin+"groups", "")
		return err
	}}}
	defer func() {
		if err != nil {
			err = errors.Join(err, s.Stop())
		}
	}()
	if err := p.Start(); err != nil {
		return nil, err
	}
	if err := s.awaitUp(ctx); err != nil {
		return nil, err
	}
	_, err = s.Do(ctx, http.MethodPut, "/"+S3Bucket, "")
	return s, err
}

const minIOAdmin = "/minio/admin/v3/"

type minIO struct{ s3 *S3 }

// put does what "mc admin cluster iam import" does: the call that adds one user needs MinIO's
// own encryption.
func (m minIO) put(ctx context.Context, key, secret, policy string) error {
	var body strings.Builder
	archive := zip.NewWriter(&body)
	for name, value := range map[string]string{
		"policies":      policy,
		"users":         fmt.Sprintf(`{"secretKey": %q, "status": "enabled"}`, secret),
		"user_mappings": fmt.Sprintf(`{"policy": %q}`, key),
	} {
		file, err := archive.Create("iam-assets/" + name + ".json")
		if err != nil {
			return err
		}
		if _, err := fmt.Fprintf(file, "{%q: %s}", key, value); err != nil {
			return err
		}
	}
	if err := archive.Close(); err != nil {
		return err
	}
	_, err := m.s3.Do(ctx, http.MethodPut, minIOAdmin+"import-iam", body.String())
	return err
}

func (m minIO) remove(ctx context.Context, key string) error {
	_, err := m.s3.Do(ctx, http.MethodDelete, minIOAdmin+"remove-user?accessKey="+url.QueryEscape(key), "")
	return err
}

func (m minIO) setFull(ctx context.Context, full bool) error {
	quota := "{}"
	if full {
		quota = `{"quota": 1, "size": 1, "quotatype": "hard"}`
	}
	_, err := m.s3.Do(ctx, http.MethodPut, minIOAdmin+"set-bucket-quota?bucket="+S3Bucket, quota)
	return err
}
