package memory

import (
	"context"
	"fmt"
)

// Residue says what the store has of a name.
func Residue(ctx context.Context, s *Store, name string) ([]string, error) {
	queue, err := s.data.Inspect(ctx, name)
	if len(queue) == 0 {
		return nil, err
	}
	return []string{fmt.Sprintf("the lock of %q with %d waiters", queue[0].Owner, len(queue)-1)}, nil
}
