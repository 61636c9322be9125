package s3

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"sync/atomic"
	"time"

	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/stores/lease"
)

// lockPrefix is the beginning of the keys of all locks.
func (b *bucket) lockPrefix() string { return b.config.StoredPrefix(lease.Key(b.config.Prefix, "")) }

// probeKey returns a new key that is no lock's, but that a sweep finds.
func (b *bucket) probeKey() string { return b.lockPrefix() + "~probe-" + rand.Text() }

// probeChange returns a write of a record without holders, which differs from every other.
func probeChange(key, version string) *lease.Change {
	return &lease.Change{Key: key, Version: version, Data: `{"v":1,"nonce":"` + rand.Text() + `"}`, KeepUntil: time.Unix(1, 0)}
}

func unsupported(fault string) error {
	return fmt.Errorf("%w: the server %s: upgrade it, or use another store", lock.ErrUnsupported, fault)
}

// checkServer reads a missing object, which Amazon allows only with the right to list. It returns
// the endpoint, and the name that the server gives itself.
func (b *bucket) checkServer(ctx context.Context) (identity string, err error) {
	identity, err = b.sendAtOpen(ctx, "GetObject", func(ctx context.Context) (seen string, err error) {
		_, err = b.getOnce(ctx, b.probeKey(), intercept(func(next awss3.HTTPClient, r *http.Request) (*http.Response, error) {
			response, err := next.Do(r)
			if err == nil {
				seen = r.URL.Scheme + "://" + r.URL.Host + " " + response.Header.Get("Server")
			}
			return response, err
		}))
		return seen, err
	})
	b.reached.Store(err == nil)
	return identity, err
}

// conditions is what checkConditions has learned.
type conditions struct {
	// mayDelete says that the server also enforces the conditions without which a sweep could
	// delete a lock that was just taken, or a late write could bring a deleted record back.
	mayDelete bool
	// expiration is the header x-amz-expiration of the test object.
	expiration string
}

// checkConditions proves, one request at a time, that the server enforces the conditions of a
// write to an object that exists. They are enough while no Locker deletes objects.
func (b *bucket) checkConditions(ctx context.Context) (conditions, error) {
	p := &probe{bucket: b, key: b.probeKey()}
	first := p.create(ctx)
	second := p.put(ctx, first, true)
	if p.err == nil && second == "" {
		b.bareETags.Store(true)
		second = p.put(ctx, first, true)
	}
	p.require(second != "", "rejects If-Match with the ETag that it gave")
	p.require(p.put(ctx, first, false) == "", "ignores If-Match on PUT, so two processes could hold one lock")
	p.require(p.put(ctx, "", false) == "", "ignores If-None-Match on PUT, so two processes could hold one lock")
	mayDelete := !p.delete(ctx, first) && p.delete(ctx, second) && p.put(ctx, second, false) == ""
	p.cleanUp(ctx)
	return conditions{mayDelete, p.expiration}, p.err
}

// probe is a test object that no other process uses. After an error it sends only its clean-up.
type probe struct {
	bucket     *bucket
	key        string
	exists     bool
	expiration string
	err        error
}

func (p *probe) require(ok bool, fault string) {
	if p.err == nil && !ok {
		p.err = unsupported(fault)
	}
}

func (p *probe) create(ctx context.Context) (version string) {
	version = p.put(ctx, "", true)
	p.require(version != "", "rejects If-None-Match for a new object")
	return version
}

// put returns the new version, or "" if the server rejects the condition. A write that was applied
// is rejected when it is repeated, also by a proxy, so put then reads whose write the object has.
func (p *probe) put(ctx context.Context, version string, shouldApply bool) string {
	if p.err != nil {
		return ""
	}
	c := probeChange(p.key, version)
	var o object
	var attempts atomic.Int64
	o, p.err = p.bucket.sendAtOpen(ctx, "PutObject", func(ctx context.Context) (object, error) {
		attempts.Add(1)
		written, err := p.bucket.putObject(ctx, c)
		if isRejected(err) {
			return written, nil
		}
		return written, err
	})
	if o.Version == "" && (shouldApply || attempts.Load() > 1) {
		o = p.get(ctx)
	}
	if o.Data != c.Data {
		return ""
	}
	p.exists, p.expiration = true, cmp.Or(p.expiration, o.expiration)
	return o.Version
}

func (p *probe) get(ctx context.Context) (o object) {
	if p.err == nil {
		o, p.err = p.bucket.sendAtOpen(ctx, "GetObject", func(ctx context.Context) (object, error) { return p.bucket.getOnce(ctx, p.key) })
	}
	return o
}

// delete reports whether the object is gone after a conditional delete.
func (p *probe) delete(ctx context.Context, version string) (gone bool) {
	if p.err != nil {
		return false
	}
	gone, p.err = p.bucket.sendAtOpen(ctx, "DeleteObject", func(ctx context.Context) (bool, error) {
		err := p.bucket.deleteObject(ctx, p.key, version)
		unknownCondition := statusOf(err) == http.StatusNotImplemented || statusOf(err) == http.StatusBadRequest && !isRetryable(err) && !isStaleToken(err)
		if isRejected(err) || unknownCondition {
			return isMissing(err), nil
		}
		return err == nil, err
	})
	p.exists = !gone
	return gone
}

// cleanUp fails only if it is refused: an object that stays does no harm.
func (p *probe) cleanUp(ctx context.Context) {
	if !p.exists {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	_, err := p.bucket.sendAtOpen(ctx, "DeleteObject", func(ctx context.Context) (struct{}, error) {
		return struct{}{}, p.bucket.deleteObject(ctx, p.key, "")
	})
	if p.err == nil && errors.Is(err, lock.ErrRefused) && !isMissing(err) {
		p.err = err
	}
}
