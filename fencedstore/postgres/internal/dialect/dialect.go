// Package dialect implements [sqlwrap.Dialect] for pgx's driver, lib/pq and bun's pgdriver.
package dialect

import (
	"context"
	"sync/atomic"

	"github.com/fenced-go/fenced/fencedstore/internal/sqldriver"
	"github.com/fenced-go/fenced/fencedstore/internal/sqltext"
	"github.com/fenced-go/fenced/fencedstore/internal/sqlwrap"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgerr"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgguard"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgxconn"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/sqlscan"
)

// Postgres is the dialect of one connector.
type Postgres struct {
	idle     pgguard.IdleFunc
	canBatch atomic.Bool
}

// New returns the dialect of a connector whose transactions have the given idle timeout.
func New(idle pgguard.IdleFunc) *Postgres { return &Postgres{idle: idle} }

// CanClaim reports whether h is known to be wrapped, and on a driver that can send a claim with BEGIN.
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

// CheckAutocommit implements [sqlwrap.Dialect].
func (*Postgres) CheckAutocommit(text sqltext.Text) error { return pgguard.CheckAutocommit(text) }

// ClassifyUnguarded implements [sqlwrap.Dialect].
func (*Postgres) ClassifyUnguarded(err error) error { return pgerr.AsUnfencedError(err) }

// NewSession implements [sqlwrap.Dialect]. The short cuts for pgx and lib/pq apply only to their
// own connections, so that a wrapper in between sees every statement.
func (p *Postgres) NewSession(_ context.Context, conn *sqlwrap.Conn) (sqlwrap.Session, error) {
	s := &session{dialect: p, conn: conn}
	s.open = s.openWith(conn.Run)
	s.forcesReadWrite = conn.Package() != sqldriver.Pgx && conn.Package() != sqldriver.Pgdriver // a wrapper may hide lib/pq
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
