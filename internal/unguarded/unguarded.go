// Package unguarded keeps the caller's locks away from the library's own statements and log lines. The
// database/sql wrappers run those statements, such as claims and migrations, without a guard, even in
// strict mode.
package unguarded

import (
	"context"

	"github.com/fenced-go/fenced/fencedstore"
)

type contextKey struct{}

// NewContext returns a child of ctx for the library's own statements. The child carries no fence,
// and [Marked] is true for it.
func NewContext(ctx context.Context) context.Context {
	return context.WithValue(fencedstore.WithoutFences(ctx), contextKey{}, true)
}

// Marked reports whether ctx comes from [NewContext].
func Marked(ctx context.Context) bool { return ctx.Value(contextKey{}) != nil }
