package pgurl

import (
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// PoolConfig returns the configuration of a pool whose connections each call [Settings.Config].
func (s *Settings) PoolConfig() (*pgxpool.Config, error) {
	first, err := s.Config()
	if err != nil {
		return nil, err
	}
	// pgxpool accepts only what ParseConfig has made. Explicit values keep the environment out.
	config, err := pgxpool.ParseConfig("host=localhost port=5432 sslmode=disable sslrootcert='' sslcert='' sslkey='' passfile=''")
	if err != nil {
		return nil, err
	}
	config.ConnConfig.Config = *first
	config.BeforeConnect = func(_ context.Context, c *pgx.ConnConfig) error {
		current, err := s.Config()
		if err != nil {
			return err
		}
		current.ConnectTimeout = c.ConnectTimeout
		c.Config = *current
		return nil
	}
	return config, nil
}
