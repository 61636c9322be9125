package voters

import (
	"context"
	"fmt"
	"sync"

	"github.com/redis/go-redis/v9/auth"
)

// streamedCredentials gives each new connection the current token of a streaming provider. That
// lets a redisconn.Pool manage the connections, and it replaces them long before a token expires.
type streamedCredentials struct {
	provider auth.StreamingCredentialsProvider

	mu          sync.Mutex
	unsubscribe auth.UnsubscribeFunc // of the last subscription, which keeps the provider running
	closed      bool
}

// get is a CredentialsProviderContext of go-redis.
func (s *streamedCredentials) get(context.Context) (user, password string, err error) {
	credentials, unsubscribe, err := s.provider.Subscribe(auth.NewReAuthCredentialsListener(nil, nil))
	if err != nil {
		return "", "", fmt.Errorf("subscribe to credentials: %w", err)
	}
	s.keep(unsubscribe)
	user, password = credentials.BasicAuth()
	return user, password, nil
}

// keep ends the last subscription, and keeps the next one. After close it ends the next one instead.
func (s *streamedCredentials) keep(next auth.UnsubscribeFunc) {
	s.mu.Lock()
	if !s.closed {
		s.unsubscribe, next = next, s.unsubscribe
	}
	s.mu.Unlock()
	if next != nil {
		_ = next() // nothing more can be done about it
	}
}

func (s *streamedCredentials) close() {
	s.mu.Lock()
	last := s.unsubscribe
	s.unsubscribe = nil
	s.closed = true
	s.mu.Unlock()
	s.keep(last)
}
