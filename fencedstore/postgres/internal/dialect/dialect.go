// Package dialect implements [sqlwrap.Dialect] for pgx's driver, lib/pq and bun's pgdriver.
package dialect

import (
	"context"
	"sync/atomic"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/sqldriver"
	"github.com/fenced-go/fenced/fencedstore/internal/sqltext"
	"github.com/fenced-go/fenced/fencedstore/internal/sqlwrap"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgerr"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgguard"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgxconn"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/sqlscan"
)

// Postgres supplies the Postgres-specific parts of a guarded database/sql driver. Each
// driver.Connector has its own instance.
type Postgres struct {
	idle     pgguard.IdleFunc
	lookUp   LookUpFunc
	canBatch atomic.Bool
}

// LookUpFunc is a [pgguard.LookUpFunc] for the transactions of any connector.
type LookUpFunc func(context.Context, *sqlwrap.Connector, []fencedstore.Fence) ([]bool, error)

// New returns the dialect of a connector whose transactions have the given idle timeout.
func New(idle pgguard.IdleFunc, lookUp LookUpFunc) *Postgres {
	return &Postgres{idle: idle, lookUp: lookUp}
}

// CanClaim reports whether h can send a claim in the same round trip as BEGIN. That works only if
// our connector wraps pgx's driver with nothing in between. It returns false until h has opened a
// connection.
func CanClaim(h *sqlwrap.Handle) bool {
	c := h.Connector()
	if c == nil {
		return false
	}
	p, ok := c.Dialect().(*Postgres)
	return ok && p.canBatch.Load()
}

// Scan implements [sqlwrap.Dialect].
func (*Postgres) Scan(query string) sqltext.Text { return sqlscan.Classify(query) }

// WritesNothing implements [sqlwrap.Dialect].
func (*Postgres) WritesNothing(text sqltext.Text) bool { return sqlscan.WritesNothing(text) }

// CheckAutocommit implements [sqlwrap.Dialect].
func (*Postgres) CheckAutocommit(text sqltext.Text) error { return pgguard.CheckAutocommit(text) }

// ClassifyUnguarded implements [sqlwrap.Dialect].
func (*Postgres) ClassifyUnguarded(err error) error { return pgerr.AsUnfencedError(err) }

// NewSession implements [sqlwrap.Dialect]. It has fast paths for pgx and lib/pq. They are not used
// if a tracer wraps the driver, because the tracer should see every statement.
func (p *Postgres) NewSession(_ context.Context, conn *sqlwrap.Conn) (sqlwrap.Session, error) {
	s := &session{dialect: p, conn: conn}
	s.open = s.openWith(conn.Run)
	// lib/pq begins transactions with READ WRITE, and an unknown driver may wrap lib/pq.
	s.forcesReadWrite = conn.Package() != sqldriver.Pgx && conn.Package() != sqldriver.Pgdriver
	switch conn.Package() {
	case sqldriver.Pgx:
		if pgxConn := pgxconn.FromDriver(conn.Driver()); pgxConn != nil {
			s.open = s.openBatched(pgxConn, s.open)
			p.canBatch.Store(true)
		}
	case sqldriver.LibPQ:
		s.open = s.openWith((&statementCache{conn: conn}).run)
	}
	return s, nil
}
