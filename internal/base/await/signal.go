package await

// Signal is a condition variable that can be used in a select. Its owner's mutex guards it.
type Signal struct{ c chan struct{} }

// Next returns a channel that the next Notify closes.
func (s *Signal) Next() <-chan struct{} {
	if s.c == nil {
		s.c = make(chan struct{})
	}
	return s.c
}

// Notify wakes the goroutines that wait for a channel of Next.
func (s *Signal) Notify() {
	if s.c != nil {
		close(s.c)
		s.c = nil
	}
}
