package s3

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/stores/lease"
)

// verdictLifetime is how long the bucket remembers that its server has passed the race.
const verdictLifetime = time.Hour

// verdictKey names the object that remembers it. A copy in another bucket or behind another
// endpoint has the wrong name. Every release takes the object for an unused record, and sweeps it.
func (s *store) verdictKey() string {
	b := s.bucket
	subject := fmt.Appendf(nil, "%q", []string{s.identity, aws.ToString(b.client.Options().BaseEndpoint), b.name, b.folder, b.options.SSEType})
	return fmt.Sprintf("%s~atomic-%.12x", b.lockPrefix(), sha256.Sum256(subject))
}

// raceUnlessRemembered does not fail if the verdict cannot be read or written: that only costs a race.
func (s *store) raceUnlessRemembered(ctx context.Context) error {
	b := s.bucket
	limited, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	verdict, err := b.get(limited, s.verdictKey())
	if err != nil {
		return s.race(ctx)
	}
	if left := verdict.keepUntil.Sub(verdict.Now); left > 0 && left <= verdictLifetime { // more is left if a clock was wrong
		return nil
	}
	if err := s.race(ctx); err != nil {
		return err
	}
	c := probeChange(s.verdictKey(), verdict.Version)
	c.KeepUntil = verdict.Now.Add(verdictLifetime)
	limited, cancel = context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	_, _ = b.send(limited, func(ctx context.Context) (lease.Receipt, error) { return b.putOnce(ctx, c) })
	return nil
}

// race removes the verdict of a server that fails, so that the next Open does not rely on it.
func (s *store) race(ctx context.Context) error {
	err := s.bucket.checkAtomic(ctx)
	if errors.Is(err, lock.ErrUnsupported) {
		(&probe{bucket: s.bucket, key: s.verdictKey(), exists: true}).cleanUp(ctx)
	}
	return err
}
