package s3

import (
	"cmp"
	"context"
	"iter"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awsmiddleware "github.com/aws/aws-sdk-go-v2/aws/middleware"
	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"github.com/interlock-go/lock/internal/stores/lease"
)

// listReads is how many objects a list or a sweep reads at a time.
const listReads = maxRequests * 3 / 4

// List implements [lease.Lister]. It does not read objects that are too small to have a holder.
func (b *bucket) List(ctx context.Context, prefix string) iter.Seq2[lease.Snapshot, error] {
	return func(yield func(lease.Snapshot, error) bool) {
		for cursor := (*string)(nil); ; {
			keys, next, err := b.page(ctx, prefix, cursor, func(o *types.Object, _ time.Time) bool { return aws.ToInt64(o.Size) > lease.MaxUnusedSize })
			if err != nil {
				yield(lease.Snapshot{}, err)
				return
			}
			for batch := range slices.Chunk(keys, listReads) {
				objects, err := concurrently(batch, func(key string) (object, error) { return b.get(ctx, key) })
				for i := range objects {
					if !yield(objects[i].Snapshot, b.classifyError(err, "GetObject")) || err != nil {
						return
					}
				}
			}
			if cursor = next; cursor == nil {
				return
			}
		}
	}
}

// Sweep implements [lease.Sweeper]. Lists are billed, so after a page with nothing to delete it
// leaves the next page to the next sweep.
func (b *bucket) Sweep(ctx context.Context) (more bool, err error) {
	if !b.mayDelete {
		return false, nil
	}
	keys, next, err := b.page(ctx, b.lockPrefix(), b.sweepCursor.Load(), func(o *types.Object, now time.Time) bool {
		return now.Sub(aws.ToTime(o.LastModified)) > lease.Retention
	})
	b.sweepCursor.Store(next)
	for batch := range slices.Chunk(keys, listReads) {
		deleted, err := concurrently(batch, func(key string) (bool, error) {
			o, err := b.get(ctx, key)
			if err != nil || o.keepUntil.IsZero() || !o.keepUntil.Before(o.Now) {
				return false, err
			}
			return b.delete(ctx, key, o.Version)
		})
		if err != nil {
			return false, err
		}
		more = more || slices.Contains(deleted, true)
	}
	return more && next != nil, err
}

// page returns the wanted keys among the next thousand that begin with prefix, and the next cursor or nil.
func (b *bucket) page(ctx context.Context, prefix string, cursor *string, wanted func(o *types.Object, now time.Time) bool) (keys []string, next *string, err error) {
	prefix = b.objectPrefix(prefix)
	in := &awss3.ListObjectsV2Input{Bucket: &b.name, Prefix: &prefix, ContinuationToken: cursor}
	if b.isDirectoryBucket() { // it lists only whole folders
		in.Prefix = &b.folder
	}
	out, err := b.send(ctx, func(ctx context.Context) (*awss3.ListObjectsV2Output, error) { return b.client.ListObjectsV2(ctx, in) })
	if err != nil {
		return nil, nil, b.classifyError(err, "ListBucket")
	}
	now, _ := awsmiddleware.GetServerTime(out.ResultMetadata)
	for i := range out.Contents {
		name := aws.ToString(out.Contents[i].Key)
		if key := b.keyOf(name); strings.HasPrefix(name, prefix) && b.objectName(key) == name && wanted(&out.Contents[i], now) {
			keys = append(keys, key)
		}
	}
	if !aws.ToBool(out.IsTruncated) {
		return keys, nil, nil
	}
	return keys, out.NextContinuationToken, nil
}

func concurrently[T any](keys []string, f func(key string) (T, error)) ([]T, error) {
	results, errs := make([]T, len(keys)), make([]error, len(keys))
	var wg sync.WaitGroup
	for i, key := range keys {
		wg.Go(func() { results[i], errs[i] = f(key) })
	}
	wg.Wait()
	return results, cmp.Or(errs...)
}
