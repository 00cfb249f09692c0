package sqlwrap

import (
	"context"
	"database/sql"
	"sync/atomic"

	"github.com/fenced-go/fenced/internal/unguarded"
)

// Handle is an sql.DB, wrapped or not, as a store uses it for its own statements. It is safe for
// concurrent use.
type Handle struct {
	DB        *sql.DB
	driver    *guardedDriver            // nil unless DB shows it
	connector atomic.Pointer[Connector] // that the last call passed through
}

// NewHandle returns a Handle on db.
func NewHandle(db *sql.DB) *Handle {
	d, _ := db.Driver().(*guardedDriver)
	return &Handle{DB: db, driver: d}
}

type handleKey struct{}

// Unguarded returns a context whose calls pass through every Connector, even a strict one.
func (h *Handle) Unguarded(ctx context.Context) context.Context {
	return context.WithValue(unguarded.NewContext(ctx), handleKey{}, h)
}

// Connector returns the Connector below the DB, or nil. If another wrapper hides the Connector, it
// is known only after a call with an Unguarded context.
func (h *Handle) Connector() *Connector {
	if c := h.connector.Load(); c != nil {
		return c
	}
	return h.driver.soleConnector()
}
