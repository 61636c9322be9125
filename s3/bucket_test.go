package s3

import (
	"crypto/md5"
	"encoding/base64"
	"net/http"
	"strings"
	"testing"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func TestOpen_PolicyRequiresKMSKey(t *testing.T) {
	t.Parallel()
	const key = "arn:aws:kms:eu-west-1:111122223333:key/locks"
	m := startMock(t)
	m.setFault(func(w http.ResponseWriter, r *http.Request) bool {
		encrypts := r.Header.Get("X-Amz-Server-Side-Encryption") == "aws:kms" && r.Header.Get("X-Amz-Server-Side-Encryption-Aws-Kms-Key-Id") == key
		denied := encrypts != (r.Method == http.MethodPut)
		if denied {
			reject(w, http.StatusForbidden, "AccessDenied")
		}
		return denied
	})
	_, err := lock.Open(expect.Context(t), m.url())
	wantError(t, err, lock.ErrRefused, "set ssetype=")
	for _, query := range []string{"&kmskeyid=", "&ssetype=AWS:KMS&kmskeyid="} {
		_, l := openStore(t, m.url()+query+key)
		takeAndRelease(t, l, "name")
	}
}

func TestWrite_ObjectLockGetsItsChecksum(t *testing.T) {
	inMemory(t, func(t *testing.T, m *memoryMock) {
		m.setFault(func(w http.ResponseWriter, r *http.Request) bool {
			sum := md5.Sum(peekBody(r))
			wrong := r.Method == http.MethodPut && r.Header.Get("Content-MD5") != base64.StdEncoding.EncodeToString(sum[:])
			if wrong {
				reject(w, http.StatusBadRequest, "InvalidRequest")
			}
			return wrong
		})
		takeAndRelease(t, m.mustOpen(t), "name")
	})
}

func TestOpen_OnlyUnquotedETagsMatch(t *testing.T) {
	inMemory(t, func(t *testing.T, m *memoryMock) {
		m.setFault(func(_ http.ResponseWriter, r *http.Request) bool {
			if etag := r.Header.Get(ifMatch); etag != "" {
				r.Header.Set(ifMatch, `"`+etag+`"`)
			}
			return false
		})
		h, err := m.mustOpen(t).TryAcquire(expect.Context(t), "name")
		expect.OK(t, err)
		rival := m.mustOpen(t)
		_, err = rival.TryAcquire(expect.Context(t), "name")
		wantError(t, err, lock.ErrHeld, "")
		expect.OK(t, h.Release(expect.Context(t)))
		takeAndRelease(t, rival, "name")
	})
}

func TestOpen_ObjectsExpireWarns(t *testing.T) {
	for header, want := range map[string]string{
		"": "", "NotImplemented": "",
		`expiry-date="Sun, 09 Jan 2000 00:00:00 GMT", rule-id="weekly"`: `weekly\" expires the folder's objects, those of today on 09 Jan 2000`,
	} {
		inMemory(t, func(t *testing.T, m *memoryMock) {
			m.setFault(func(w http.ResponseWriter, _ *http.Request) bool {
				w.Header().Set("X-Amz-Expiration", header)
				return false
			})
			if log := warningsOfOpen(t, m); !strings.Contains(log, want) || want == "" && log != "" {
				t.Errorf("with the header %q Open logs %q", header, log)
			}
		})
	}
}
