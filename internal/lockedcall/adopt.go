package lockedcall

import "context"

// Key is embedded in each context key whose value belongs to a lock's fences. [Adopt] passes on only
// these values.
type Key struct{}

func (Key) belongsToFences() {}

// FencesKey is the context key of package fencedstore. Its value is not nil in a context that has
// fences, or that comes from fencedstore.WithoutFences.
type FencesKey struct{ Key }

// MayAdopt is the cheap half of [Adopt], which reads no stack.
func MayAdopt(ctx context.Context) bool {
	return running.Load() > 0 && ctx != nil && ctx.Value(FencesKey{}) == nil
}

// Adopt returns a child of ctx with the fences of the innermost [Run] above the caller. It returns ctx
// itself outside Run, and if ctx has fences or comes from fencedstore.WithoutFences.
//
// The child does not end with the lock, and has none of the application's values from the lock's
// context. So the call changes only in that the lock guards it.
func Adopt(ctx context.Context) context.Context {
	if !MayAdopt(ctx) {
		return ctx
	}
	locked := Innermost()
	if locked == nil {
		return ctx
	}
	return &adopted{Context: ctx, locked: locked}
}

// IsAdopted reports whether [Adopt] has given ctx the fences of a lock's function.
func IsAdopted(ctx context.Context) bool { return ctx != nil && ctx.Value(adoptedKey{}) != nil }

type adoptedKey struct{}

//nolint:containedctx // it is a context itself
type adopted struct {
	context.Context

	locked context.Context
}

// Value implements context.Context.
func (c *adopted) Value(key any) any {
	switch key.(type) {
	case adoptedKey:
		return c
	case interface{ belongsToFences() }:
		return c.locked.Value(key)
	}
	return c.Context.Value(key)
}
