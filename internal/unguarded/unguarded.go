// Package unguarded marks the library's own statements, such as claims and migrations. The
// wrappers of database/sql pass them through, even strict ones.
package unguarded

import (
	"context"

	"github.com/fenced-go/fenced/fencedstore"
)

type contextKey struct{}

// NewContext returns a marked child of ctx, which carries no fence.
func NewContext(ctx context.Context) context.Context {
	return context.WithValue(fencedstore.WithoutFences(ctx), contextKey{}, true)
}

// Marked reports whether ctx comes from [NewContext].
func Marked(ctx context.Context) bool { return ctx.Value(contextKey{}) != nil }
