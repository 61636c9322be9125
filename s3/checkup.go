package s3

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/storekit/checkup"
	"github.com/interlock-go/lock/internal/stores/lease"
)

var _ checkup.Patient = (*store)(nil)

// Checkup checks the bucket for "interlock doctor". S3 has no dry run, so it writes objects and
// deletes them again.
func (s *store) Checkup(ctx context.Context) ([]checkup.Finding, error) {
	b := s.bucket
	var all []checkup.Finding
	if _, _, err := b.page(ctx, b.probeKey(), nil, func(*types.Object, time.Time) bool { return false }); errors.Is(err, lock.ErrRefused) {
		all = append(all, checkup.Finding{What: err.Error(), Why: "unused objects stay, and locks cannot be listed", Mend: "apply the policy in docs/backends/s3.md"})
	}
	found, err := b.checkConditions(ctx)
	if err == nil {
		err = s.race(ctx)
	}
	switch {
	case errors.Is(err, lock.ErrRefused), errors.Is(err, lock.ErrUnsupported):
		all = append(all, checkup.Finding{Grave: true, What: err.Error(), Why: "lock.Open rejects this URL", Mend: "see Set up in docs/backends/s3.md"})
	case err != nil:
		return nil, err
	case !found.mayDelete:
		all = append(all, checkup.Finding{
			What: "the server ignores If-Match on DELETE, or on a PUT of a missing object",
			Why:  "Lockers therefore delete nothing, and each name keeps a small object for ever",
			Mend: "use a bounded set of names, and delete no object of a name in use; if this is MinIO on several nodes, read What breaks it in docs/backends/s3.md",
		})
	}
	all = append(all, b.checkLifecycle(ctx, found.expiration)...)
	trip, err := checkup.Trip(func() error {
		_, err := b.Read(ctx, []string{b.probeKey()})
		return err
	})
	return append(all, checkup.Slow(trip, lock.DefaultTTL)...), err
}

// checkLifecycle finds rules that delete records, and old versions that no rule deletes.
func (b *bucket) checkLifecycle(ctx context.Context, expiration string) (all []checkup.Finding) {
	versioning, err := b.send(ctx, func(ctx context.Context) (*awss3.GetBucketVersioningOutput, error) {
		return b.client.GetBucketVersioning(ctx, &awss3.GetBucketVersioningInput{Bucket: &b.name})
	})
	var rules []types.LifecycleRule
	if err == nil {
		rules, err = b.lifecycleRules(ctx)
	}
	if err != nil {
		return append(expirationFindings(expiration), checkup.Unchecked("the bucket's versioning and lifecycle rules: "+err.Error(),
			"a versioned bucket keeps every renewal, and a rule can delete locks", "allow s3:GetBucketVersioning and s3:GetLifecycleConfiguration"))
	}
	locks, jobs := b.objectPrefix(b.lockPrefix()), b.objectPrefix(b.config.StoredPrefix(lease.SuccessKey(b.config.Prefix, "")))
	keepsVersions := versioning.Status == types.BucketVersioningStatusEnabled
	for i := range rules {
		rule := &rules[i]
		prefix, ok := rulePrefix(rule)
		if !ok {
			continue
		}
		if rule.NoncurrentVersionExpiration != nil && strings.HasPrefix(locks, prefix) {
			keepsVersions = false
		}
		removes := len(rule.Transitions) > 0 || rule.Expiration != nil && (aws.ToInt32(rule.Expiration.Days) > 0 || rule.Expiration.Date != nil)
		if removes && (strings.HasPrefix(locks, prefix) || strings.HasPrefix(prefix, locks) || strings.HasPrefix(jobs, prefix)) {
			all = append(all, removalFinding(fmt.Sprintf("the lifecycle rule %q expires or archives current objects in the folder", aws.ToString(rule.ID))))
		}
	}
	if keepsVersions {
		all = append(all, checkup.Finding{
			What: "the bucket is versioned, and no lifecycle rule expires the old versions of locks",
			Why:  "each renewal leaves a billed version: 8,640 a day for a lock with the default TTL",
			Mend: fmt.Sprintf("add a rule with the prefix %q, NoncurrentVersionExpiration after 1 day and ExpiredObjectDeleteMarker", b.folder),
		})
	}
	return all
}

func removalFinding(what string) checkup.Finding {
	return checkup.Finding{
		What: what,
		Why:  "a job whose record is gone runs again, and a lock that is held for days without a renewal gets a second holder",
		Mend: "limit the rule to other folders",
	}
}

var (
	expiryDate = regexp.MustCompile(`expiry-date="\w+, (\d+ \w+ \d+)`)
	expiryRule = regexp.MustCompile(`rule-id="([^"]*)"`)
)

// expirationFindings explains the header x-amz-expiration of a new object, which needs no further right.
func expirationFindings(header string) []checkup.Finding {
	date := expiryDate.FindStringSubmatch(header)
	if date == nil { // directory buckets send "NotImplemented"
		return nil
	}
	rule := "a lifecycle rule"
	if id := expiryRule.FindStringSubmatch(header); id != nil {
		rule = fmt.Sprintf("the lifecycle rule %.255q", id[1])
	}
	return []checkup.Finding{removalFinding(rule + " expires the folder's objects, those of today on " + date[1])}
}

func (b *bucket) lifecycleRules(ctx context.Context) ([]types.LifecycleRule, error) {
	out, err := b.send(ctx, func(ctx context.Context) (*awss3.GetBucketLifecycleConfigurationOutput, error) {
		return b.client.GetBucketLifecycleConfiguration(ctx, &awss3.GetBucketLifecycleConfigurationInput{Bucket: &b.name})
	})
	if hasCode(err, "NoSuchLifecycleConfiguration") {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	return out.Rules, nil
}

// rulePrefix returns false for a rule that is disabled, or is for objects with tags or a least size.
func rulePrefix(rule *types.LifecycleRule) (prefix string, ok bool) {
	f := rule.Filter
	switch {
	case rule.Status != types.ExpirationStatusEnabled:
		return "", false
	case f == nil:
		return aws.ToString(rule.Prefix), true //nolint:staticcheck // older rules have no filter
	case f.And != nil:
		return aws.ToString(f.And.Prefix), len(f.And.Tags) == 0 && aws.ToInt64(f.And.ObjectSizeGreaterThan) < lease.MaxUnusedSize
	}
	return aws.ToString(f.Prefix), f.Tag == nil && aws.ToInt64(f.ObjectSizeGreaterThan) < lease.MaxUnusedSize
}
