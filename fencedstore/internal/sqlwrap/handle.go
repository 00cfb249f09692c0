package sqlwrap

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"fmt"
	"sync/atomic"

	"github.com/fenced-go/fenced/fencedstore/internal/sqldriver"
	"github.com/fenced-go/fenced/internal/unguarded"
)

// Handle is an sql.DB, wrapped or not, as a store uses it for its own statements. It is safe for
// concurrent use.
type Handle struct {
	DB        *sql.DB
	probe     Probe
	driver    *guardedDriver            // nil unless DB shows it
	connector atomic.Pointer[Connector] // that the last call passed through
}

// Probe asks the server whether conn is in a transaction.
type Probe func(ctx context.Context, conn sqldriver.Conn) (open bool, err error)

// NewHandle returns a Handle on db. probe is nil if nobody else uses db.
func NewHandle(db *sql.DB, probe Probe) *Handle {
	d, _ := db.Driver().(*guardedDriver)
	return &Handle{DB: db, probe: probe, driver: d}
}

// errLeftOpen makes database/sql close the connection, which rolls the transaction back.
var errLeftOpen = fmt.Errorf("%w: its last user has left a transaction open", driver.ErrBadConn)

// Conn returns a connection that is in no transaction. A wrapper sees to that itself. Without one,
// every connection is probed.
func (h *Handle) Conn(ctx context.Context) (*sql.Conn, error) {
	ctx = h.Unguarded(ctx)
	if h.probe == nil || h.Connector() != nil {
		return h.DB.Conn(ctx)
	}
	for others := h.DB.Stats().Idle; ; others-- {
		conn, err := h.DB.Conn(ctx)
		if err != nil {
			return nil, err
		}
		err = conn.Raw(func(raw any) error { return h.checkIdle(ctx, raw) })
		if err == nil {
			return conn, nil
		}
		_ = conn.Close()
		if others < 0 { // the last try is for a connection that was in use
			return nil, err
		}
	}
}

func (h *Handle) checkIdle(ctx context.Context, raw any) error {
	conn, _ := raw.(driver.Conn) // as sql.Conn.Raw promises
	open, err := h.probe(ctx, sqldriver.Conn{Conn: conn})
	if open {
		return errLeftOpen
	}
	return err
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
