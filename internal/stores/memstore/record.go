package memstore

import (
	"context"

	"github.com/interlock-go/lock/driver"
)

var _ driver.Recorder = (*Store)(nil)

// ReadRecord implements [driver.Recorder].
func (s *Store) ReadRecord(_ context.Context, name string) (int64, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.records[name], nil
}

// RaiseRecord implements [driver.Recorder].
func (s *Store) RaiseRecord(_ context.Context, name string, millis int64) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.records == nil {
		s.records = make(map[string]int64)
	}
	s.records[name] = max(s.records[name], millis)
	return nil
}

// RemoveRecord implements [driver.Recorder].
func (s *Store) RemoveRecord(_ context.Context, name string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.records, name)
	return nil
}

// ClearRecords removes all records.
func (s *Store) ClearRecords() {
	s.mu.Lock()
	defer s.mu.Unlock()
	clear(s.records)
}
