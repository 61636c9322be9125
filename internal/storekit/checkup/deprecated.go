package checkup

import (
	"context"

	"github.com/interlock-go/lock/internal/contract"
)

// These names remain because released nested modules use them.

// ReadOnly marks the ctx of an Open that must not write.
//
// Deprecated: Use [contract.WithReadOnly].
func ReadOnly(ctx context.Context) context.Context { return contract.WithReadOnly(ctx) }

// IsReadOnly reports whether an Open must not write.
//
// Deprecated: Use [contract.IsReadOnly].
func IsReadOnly(ctx context.Context) bool { return contract.IsReadOnly(ctx) }
