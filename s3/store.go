package s3

import (
	"context"
	"crypto/fips140"
	"crypto/md5" //nolint:gosec // see contentMD5
	"encoding/base64"
	"errors"
	"io"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awsmiddleware "github.com/aws/aws-sdk-go-v2/aws/middleware"
	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/aws/smithy-go/logging"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/contract"
	"github.com/interlock-go/lock/internal/storekit/errclass"
	"github.com/interlock-go/lock/internal/storekit/httpconn"
	"github.com/interlock-go/lock/internal/storekit/urltls"
	"github.com/interlock-go/lock/internal/stores/lease"
)

// maxRecordSize has room for 1,000 holders with the longest owners.
const maxRecordSize = 1 << 20

// store is the lease store on objects, with its checks for "interlock doctor".
type store struct {
	*lease.Store
	bucket   *bucket
	identity string // of the server at Open
	warnings []string
}

var _ contract.Limited = (*store)(nil)

// Warnings implements [driver.Warner].
func (s *store) Warnings() []string { return s.warnings }

// bucket implements [lease.Backend] and its optional interfaces.
type bucket struct {
	client  *awss3.Client
	conn    *conn // nil for the user's client
	monitor *httpconn.Monitor
	options Options
	name    string
	folder  string // empty, or with a slash at the end
	config  lease.Config

	requests, renewals chan struct{} // semaphores, so that renewals never queue behind other requests
	mayDelete          bool          // the server enforces the conditions that a sweep needs
	reached            atomic.Bool   // the server has answered Open's first request
	bareETags          atomic.Bool   // the server, such as Ceph 16.2, matches an ETag only without its quotes
	hedging            hedging
	sweepCursor        atomic.Pointer[string]
}

func newBucket(client awss3.Options, o Options) *bucket {
	client.Retryer, client.RetryMaxAttempts, client.Logger = aws.NopRetryer{}, 0, logging.Nop{}
	// Many compatible servers reject the checksums that the SDK would add.
	client.RequestChecksumCalculation = aws.RequestChecksumCalculationWhenRequired
	client.ResponseChecksumValidation = aws.ResponseChecksumValidationWhenRequired
	return &bucket{
		client: awss3.New(client), name: o.Bucket, folder: strings.TrimPrefix(o.Folder+"/", "/"),
		requests: make(chan struct{}, maxRequests), renewals: make(chan struct{}, maxRequests),
		options: o, monitor: httpconn.New(connectionStatus, func() {}), hedging: hedging{copies: make(chan struct{}, maxCopies)},
		config: lease.Config{
			Traits: driver.Traits{
				Guarantees: driver.Guarantees{Backend: "s3", Fencing: driver.FencingDurable, MinTTL: 2 * time.Second, Survives: driver.FaultRestart},
				Slack:      100 * time.Millisecond, TTLStep: time.Second, Calls: 16,
			},
			Prefix: o.Prefix, Location: o.Bucket + "/" + o.Folder, Resolution: time.Second, Parallel: 4,
			MaxRecordSize: maxRecordSize, MaxKeyLen: maxKeyLen, MaxPoll: 2500 * time.Millisecond, VersionsRecur: true, ClockFloor: true,
		},
	}
}

// newStore owns b, and closes it after an error.
func newStore(ctx context.Context, b *bucket) (driver.Store, error) {
	urltls.LoadSystemCAs(ctx, tlsConfigOf(b.client.Options()))
	identity, err := b.checkServer(ctx)
	s := &store{bucket: b, identity: identity}
	if err == nil && !contract.IsReadOnly(ctx) {
		err = s.checkWrites(ctx)
	}
	if err != nil {
		return nil, errors.Join(err, b.Close())
	}
	s.Store = lease.New(b, b.config)
	return s, nil
}

func (s *store) checkWrites(ctx context.Context) error {
	found, err := s.bucket.checkConditions(ctx)
	if err != nil {
		return err
	}
	s.bucket.mayDelete, s.bucket.config.Recreates = found.mayDelete, !found.mayDelete
	for _, f := range expirationFindings(found.expiration) {
		s.warnings = append(s.warnings, f.What+": "+f.Why+"; "+f.Mend)
	}
	err = s.raceUnlessRemembered(ctx)
	if errors.Is(err, errSerialClient) {
		s.warnings = append(s.warnings, err.Error())
		return nil
	}
	return err
}

func (b *bucket) Read(ctx context.Context, keys []string) ([]lease.Snapshot, error) {
	o, err := b.get(ctx, keys[0])
	return []lease.Snapshot{o.Snapshot}, b.classifyError(err, "GetObject")
}

// object is a record with its metadata.
type object struct {
	lease.Snapshot
	keepUntil  time.Time // zero if no Locker wrote it
	expiration string    // the header x-amz-expiration
}

func (b *bucket) get(ctx context.Context, key string) (object, error) {
	return b.send(ctx, func(ctx context.Context) (object, error) { return b.getOnce(ctx, key) })
}

func (b *bucket) getOnce(ctx context.Context, key string, opts ...func(*awss3.Options)) (o object, err error) {
	defer errclass.RecoverFIPS(&err, longerSecret) // some callers do without send
	o.Key = key
	out, err := b.client.GetObject(ctx, &awss3.GetObjectInput{Bucket: &b.name, Key: new(b.objectName(key))}, opts...)
	switch {
	case isMissing(err):
		o.Now = dateOf(err)
	case err != nil:
		return o, err
	default:
		defer out.Body.Close()
		body, err := io.ReadAll(io.LimitReader(out.Body, maxRecordSize))
		if err != nil {
			return o, err
		}
		if o.Data, o.Version = string(body), aws.ToString(out.ETag); o.Version == "" {
			return o, missingHeader("ETag")
		}
		o.Now, _ = awsmiddleware.GetServerTime(out.ResultMetadata)
		o.expiration = aws.ToString(out.Expiration)
		if seconds, err := strconv.ParseInt(out.Metadata[metaKeepUntil], 10, 64); err == nil {
			o.keepUntil = time.Unix(seconds, 0)
		}
	}
	if o.Now.IsZero() {
		return o, missingHeader("Date")
	}
	return o, nil
}

func (b *bucket) Write(ctx context.Context, changes []lease.Change) ([]lease.Receipt, error) {
	receipt, err := b.put(ctx, changes[0])
	if err = b.classifyError(err, "PutObject"); receipt.InDoubt {
		receipt.Err, err = err, nil
	}
	return []lease.Receipt{receipt}, err
}

// put returns a Receipt without a Version after a conflict. It may repeat a write that was applied,
// which the condition makes harmless.
func (b *bucket) put(ctx context.Context, c lease.Change) (lease.Receipt, error) {
	inDoubt := false
	return b.retry(ctx, c.Renewal, func() (lease.Receipt, error) {
		receipt, err := b.putHedged(ctx, &c)
		inDoubt = inDoubt || receipt.InDoubt || isRetryable(err) && !isThrottled(err)
		receipt.InDoubt = inDoubt && receipt.Version == ""
		return receipt, err
	})
}

func (b *bucket) putOnce(ctx context.Context, c *lease.Change) (lease.Receipt, error) {
	o, err := b.putObject(ctx, c)
	if isConflict(err) {
		return lease.Receipt{}, nil
	}
	return lease.Receipt{Version: o.Version, Now: o.Now}, err
}

// putObject returns what it has stored. A conflict is an error.
func (b *bucket) putObject(ctx context.Context, c *lease.Change, opts ...func(*awss3.Options)) (o object, _ error) {
	in := &awss3.PutObjectInput{
		Bucket: &b.name, Key: new(b.objectName(c.Key)), Body: strings.NewReader(c.Data), ContentType: new("application/json"),
		Metadata: map[string]string{metaKeepUntil: strconv.FormatInt(c.KeepUntil.Unix(), 10)}, IfMatch: b.ifMatch(c.Version),
		ServerSideEncryption: types.ServerSideEncryption(b.options.SSEType),
	}
	if c.Version == "" {
		in.IfNoneMatch = new("*")
	}
	if b.options.KMSKeyID != "" {
		in.SSEKMSKeyId = &b.options.KMSKeyID
	}
	if !b.isDirectoryBucket() { // which supports neither this header nor Object Lock
		in.ContentMD5 = new(contentMD5(c.Data))
	}
	began := time.Now()
	out, err := b.client.PutObject(ctx, in, opts...)
	switch {
	case err != nil:
		return o, err
	case aws.ToString(out.ETag) == "":
		return o, missingHeader("ETag")
	}
	b.hedging.writes.Observe(time.Since(began))
	o.Data, o.Version, o.expiration = c.Data, *out.ETag, aws.ToString(out.Expiration)
	o.Now, _ = awsmiddleware.GetServerTime(out.ResultMetadata)
	return o, nil
}

func (b *bucket) isDirectoryBucket() bool { return strings.HasSuffix(b.name, "--x-s3") }

// ifMatch returns the header for a version, or nil for none.
func (b *bucket) ifMatch(version string) *string {
	switch {
	case version == "":
		return nil
	case b.bareETags.Load():
		return new(strings.Trim(version, `"`))
	}
	return &version
}

// contentMD5 returns the checksum that a bucket with Object Lock requires.
func contentMD5(data string) string {
	var sum [md5.Size]byte
	fips140.WithoutEnforcement(func() { sum = md5.Sum([]byte(data)) }) //nolint:gosec // the protocol's checksum
	return base64.StdEncoding.EncodeToString(sum[:])
}

// delete reports false if the object has changed. Without a version it has no condition.
func (b *bucket) delete(ctx context.Context, key, version string) (deleted bool, err error) {
	_, err = b.send(ctx, func(ctx context.Context) (struct{}, error) { return struct{}{}, b.deleteObject(ctx, key, version) })
	if isConflict(err) {
		return false, nil
	}
	return err == nil, err
}

func (b *bucket) deleteObject(ctx context.Context, key, version string) error {
	_, err := b.client.DeleteObject(ctx, &awss3.DeleteObjectInput{Bucket: &b.name, Key: new(b.objectName(key)), IfMatch: b.ifMatch(version)})
	return err
}

func (b *bucket) Close() error {
	b.monitor.Close()
	if b.conn != nil {
		b.conn.close()
	}
	return nil
}
