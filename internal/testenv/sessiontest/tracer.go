package sessiontest

import (
	"context"
	"database/sql"
	"database/sql/driver"

	"github.com/fenced-go/fenced/fencedstore"
)

// tracer counts open transactions. Like the simplest tracers, it runs only prepared statements.
type tracer struct {
	driver driver.Driver
	dsn    string
	open   int
}

// Driver implements [driver.Connector].
func (t *tracer) Driver() driver.Driver { return t.driver }

// Connect implements [driver.Connector].
func (t *tracer) Connect(context.Context) (driver.Conn, error) {
	conn, err := t.driver.Open(t.dsn)
	inner, _ := conn.(beginner)
	return tracedConn{inner, t}, err
}

type beginner interface {
	driver.Conn
	driver.ConnBeginTx
}

type tracedConn struct {
	beginner
	tracer *tracer
}

// BeginTx implements [driver.ConnBeginTx].
func (c tracedConn) BeginTx(ctx context.Context, opts driver.TxOptions) (driver.Tx, error) {
	tx, err := c.beginner.BeginTx(ctx, opts)
	c.tracer.open++
	return tracedTx{tx, c.tracer}, err
}

type tracedTx struct {
	tx     driver.Tx
	tracer *tracer
}

// Commit implements [driver.Tx].
func (t tracedTx) Commit() error {
	t.tracer.open--
	return t.tx.Commit()
}

// Rollback implements [driver.Tx].
func (t tracedTx) Rollback() error {
	t.tracer.open--
	return t.tx.Rollback()
}

func tracerBelowSeesEachTransactionEnd(s *service) {
	below := &tracer{driver: s.admin.Driver(), dsn: s.dsn}
	connector, err := s.NewConnector(below)
	s.check(err)
	db := sql.OpenDB(connector)
	s.t.Cleanup(func() { _ = db.Close() })
	store := s.newStore(db)
	stale, held := s.holdAt(store), s.holdAt(store)

	conn := s.pin(s.t.Context(), db)
	if try(s.t.Context(), conn, "BEGIN") != nil { // MySQL cannot prepare it
		s.exec(s.t.Context(), conn, s.LeaveOpen[0])
	}
	s.want("in a transaction as text", try(held, conn, Pay), fencedstore.ErrInvalidArgument)
	s.exec(s.t.Context(), conn, "ROLLBACK")
	s.want("stale", try(stale, conn, Pay), fencedstore.ErrStale)
	s.want("held", try(held, conn, Pay), nil)
	s.wantBalance("below a tracer", "99")
	if below.open != 0 {
		s.t.Errorf("the tracer has %d open transactions, want none", below.open)
	}
}
