// Package uncached keeps a holder from reading through go-redis' client-side cache, which can still
// have the value from before the last holder's write.
package uncached

import "context"

// Context returns a context whose reads bypass that cache. fencedstore calls it for each context with
// fences, but must not import go-redis. So the packages that do import go-redis set Context in init.
var Context = func(ctx context.Context) context.Context { return ctx }
