// Package s3 keeps locks in a bucket of Amazon S3, or of a compatible server with conditional
// writes. Importing the package lets [lock.Open] take its URLs, and [New] takes your own client instead.
//
//	locker, err := lock.Open(ctx, "s3://shop/locks")
//	if err != nil {
//		return err
//	}
//	defer locker.Close()
//	return lock.Do(ctx, locker, "report", func(ctx context.Context, _ *lock.Handle) error {
//		return build(ctx) // ctx ends if the lock is lost
//	})
//
// The credentials need s3:GetObject, s3:PutObject and s3:DeleteObject in the folder, and
// s3:ListBucket. Each acquisition, renewal and release is a billed request, and waiters poll. The
// store suits jobs and leaders, so do not take a lock per request.
//
// A lock can get a second holder if somebody deletes its object, if the server's clock jumps
// forward, or if processes use different replicas of the bucket.
//
// # URL
//
//	s3://bucket/folder              with the usual credentials of the AWS SDK
//	s3://key:secret@bucket/folder   with this access key
//
//	region=eu-west-1            default: $AWS_REGION, or that of the profile
//	endpoint=https://HOST:PORT  a compatible server
//	path_style=false            puts the bucket before the endpoint's host name
//	profile=NAME                of ~/.aws/config
//	fips=true, dualstack=true   those endpoints of Amazon's
//	ca=FILE, cert=FILE, key=FILE  for TLS
//	prefix=interlock            see Options.Prefix
//	ssetype=AES256              see Options.SSEType
//	kmskeyid=ARN                see Options.KMSKeyID
//
// A URL may also have the parameters of [lock.Open], such as ttl. The TTL is from 2 s to
// 30 days, in whole seconds.
//
// The manual has the policy, costs, limits, maintenance and errors:
// https://github.com/interlock-go/lock/blob/main/docs/backends/s3.md
package s3

import (
	"context"
	"fmt"

	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/storekit"
)

// Options are the settings of the store.
type Options struct {
	// Bucket is required, and must exist.
	Bucket string

	// Folder is where the objects are kept, such as "team/locks". It may be empty, and has at
	// most 512 bytes.
	Folder string

	// Prefix separates Lockers: they exclude each other only under the same Prefix.
	// "interlock" if empty; at most 128 bytes.
	Prefix string

	// SSEType is the server-side encryption that each write asks for, as a bucket's policy may
	// require: "AES256", "aws:kms" or "aws:kms:dsse". If empty, the bucket's default applies.
	// Keys that the client provides (SSE-C) are not supported.
	SSEType string

	// KMSKeyID is the ID, alias or ARN of the KMS key for that. It makes "aws:kms" the default SSEType.
	KMSKeyID string
}

// New returns a Locker that shares the connections and credentials of client, but not its
// retries. Within ctx it tests the bucket with objects of its own. A missing bucket or right is
// [lock.ErrRefused], with the remedy. A server whose conditions are ignored or not atomic is
// [lock.ErrUnsupported].
//
// Unlike a Locker from a URL, client cannot reconnect during a DNS outage, and does not follow a
// host name that has moved. If it sends only one request at a time, New cannot test that conditions
// are atomic, and logs a warning.
//
//	locker, err := s3.New(ctx, awss3.NewFromConfig(config), s3.Options{Bucket: "shop", Folder: "locks"})
func New(ctx context.Context, client *awss3.Client, o Options, opts ...lock.SetupOption) (lock.Locker, error) {
	s, err := NewBackend(ctx, client, o)
	if err != nil {
		return nil, err
	}
	return storekit.NewLocker(s, opts)
}

// NewBackend returns the store behind [New], for [lock.New].
func NewBackend(ctx context.Context, client *awss3.Client, o Options) (driver.Store, error) {
	if ctx == nil || client == nil {
		return nil, fmt.Errorf("s3: %w: nil context or client", lock.ErrInvalid)
	}
	if err := o.check(); err != nil {
		return nil, fmt.Errorf("s3: %w", err)
	}
	s, err := newStore(ctx, newBucket(client.Options(), o))
	if err != nil {
		return nil, fmt.Errorf("s3: %w", err)
	}
	return s, nil
}
