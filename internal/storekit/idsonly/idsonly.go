// Package idsonly remains because released versions of the mysql module import it.
package idsonly

import (
	"context"

	"github.com/interlock-go/lock/internal/contract"
)

// Is reports whether an Inspect only counts holders.
//
// Deprecated: Use [contract.IsIDsOnly].
func Is(ctx context.Context) bool { return contract.IsIDsOnly(ctx) }
