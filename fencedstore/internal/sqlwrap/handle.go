package sqlwrap

import (
	"context"
	"database/sql"
	"runtime"
	"sync"
	"sync/atomic"
	"weak"

	"github.com/fenced-go/fenced/fencedstore"
)

// opened maps a weak.Pointer[sql.DB] to its *Connector, which an sql.DB does not show.
var opened sync.Map

// OpenDB is sql.OpenDB, but a [Handle] on the result knows c from the start.
func OpenDB(c *Connector) *sql.DB {
	db := sql.OpenDB(c)
	key := weak.Make(db)
	opened.Store(key, c)
	runtime.AddCleanup(db, func(key weak.Pointer[sql.DB]) { opened.Delete(key) }, key)
	return db
}

// Handle is an sql.DB, wrapped or not, as a store uses it for its own statements. It is safe for
// concurrent use.
type Handle struct {
	DB        *sql.DB
	connector atomic.Pointer[Connector]
}

// NewHandle returns a Handle on db.
func NewHandle(db *sql.DB) *Handle {
	h := &Handle{DB: db}
	entry, _ := opened.Load(weak.Make(db))
	if c, ok := entry.(*Connector); ok {
		h.connector.Store(c)
	}
	return h
}

type handleKey struct{}

// Unguarded returns a context whose calls pass through every Connector, even a strict one.
func (h *Handle) Unguarded(ctx context.Context) context.Context {
	return context.WithValue(fencedstore.WithoutFences(ctx), handleKey{}, h)
}

// Connector returns the Connector below the DB, or nil. Unless the DB is from [OpenDB], the
// Connector is known only after a call with an Unguarded context.
func (h *Handle) Connector() *Connector { return h.connector.Load() }
