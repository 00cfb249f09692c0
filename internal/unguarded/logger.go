package unguarded

import (
	"cmp"
	"context"
	"log/slog"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/lockedcall"
)

// Logger returns the logger for the library's own lines, which go to base. Nil means [slog.Default].
//
// The handler of base runs outside every lock, because it may store its lines in a database. An
// enclosing DoTx would refuse that write, and roll back.
func Logger(base *slog.Logger) *slog.Logger {
	return slog.New(handler{cmp.Or(base, slog.Default()).Handler()})
}

type handler struct{ slog.Handler }

// Handle hides the locks of ctx, and those on the call stack.
func (h handler) Handle(ctx context.Context, record slog.Record) (err error) {
	ctx = fencedstore.WithoutFences(ctx)
	lockedcall.Run(ctx, func() { err = h.Handler.Handle(ctx, record) })
	return err
}

// WithAttrs implements slog.Handler.
func (h handler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return handler{h.Handler.WithAttrs(attrs)}
}

// WithGroup implements slog.Handler.
func (h handler) WithGroup(name string) slog.Handler { return handler{h.Handler.WithGroup(name)} }
