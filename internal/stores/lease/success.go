package lease

import (
	"context"
	"fmt"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
)

// ReadRecord implements [driver.Recorder]. Under the job's lock the result decides whether the
// job runs, so there it is proved by a write: a former primary may still answer reads.
func (s *Store) ReadRecord(ctx context.Context, name string) (millis int64, err error) {
	h, ok := lock.FromContext(ctx)
	prove := ok && h.Name() == name
	if err := s.withSuccess(ctx, name, decodeSuccess, func(e *edit) { millis, e.changed = e.Success, prove }); err != nil {
		return 0, err
	}
	return millis, nil
}

// RaiseRecord implements [driver.Recorder]. It also writes if the value is there already, since
// that may come from a write that was never confirmed.
func (s *Store) RaiseRecord(ctx context.Context, name string, millis int64) error {
	return s.withSuccess(ctx, name, decodeSuccess, func(e *edit) { e.Success, e.changed = max(e.Success, millis), true })
}

// RemoveRecord implements [driver.Recorder]. It leaves an empty record, which a sweep deletes.
func (s *Store) RemoveRecord(ctx context.Context, name string) error {
	return s.withSuccess(ctx, name, decodeAsEmpty, func(e *edit) { e.changed = true })
}

// withSuccess is withRecord for the record of a job.
func (s *Store) withSuccess(ctx context.Context, name string, decode func(string) (Record, error), apply func(*edit)) error {
	u := &update{key: SuccessKey(s.config.Prefix, name), isJob: true, hasUserContext: true, decode: decode, apply: func(u *update) { apply(u.edit) }}
	s.commit(ctx, []*update{u})
	return u.err
}

func decodeSuccess(data string) (Record, error) {
	r, err := Decode(data)
	switch {
	case r.Format > format:
		return r, fmt.Errorf("%w: the job's record has format %d, and this version reads format %d", driver.ErrUnsupported, r.Format, format)
	case err != nil || r.Success < 0 || r.Success > driver.MaxRecord:
		return r, fmt.Errorf(`%w: the job's record is malformed: remove it with "interlock forget"`, lock.ErrRefused)
	}
	return r, nil
}

func decodeAsEmpty(data string) (Record, error) {
	r, _ := Decode(data) // whatever it is, it is replaced
	return Record{Format: format, Seq: r.Seq}, nil
}
