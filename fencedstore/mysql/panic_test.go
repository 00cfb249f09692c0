package mysql_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"log/slog"
	"sync/atomic"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedstore/internal/sqldriver"
	"github.com/fenced-go/fenced/fencedstore/mysql"
	"github.com/fenced-go/fenced/internal/testenv"
)

// fuse is a tracer that panics in the call that counts callsLeft down to zero.
type fuse struct {
	driver.Connector

	callsLeft atomic.Int64
}

func (f *fuse) burn() {
	if f.callsLeft.Add(-1) == 0 {
		panic("tracer")
	}
}

func (f *fuse) Connect(ctx context.Context) (driver.Conn, error) {
	f.burn()
	conn, err := f.Connector.Connect(ctx)
	return fusedConn{sqldriver.Conn{Conn: conn}, f}, err
}

type fusedConn struct {
	sqldriver.Conn

	fuse *fuse
}

func (c fusedConn) QueryContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Rows, error) {
	c.fuse.burn()
	return c.Conn.QueryContext(ctx, query, args)
}

func (c fusedConn) ExecContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Result, error) {
	c.fuse.burn()
	return c.Conn.ExecContext(ctx, query, args)
}

// A takeover evicts from a second goroutine. Each of its calls panics in turn, and the store must
// still be able to take over afterwards.
func TestPanicInATakeoverReachesTheCaller(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	s := newService(t)
	tracer := &fuse{Connector: must(sqldriver.OpenConnector("mysql", s.dsn()))(t)}
	for n := int64(1); tracer.callsLeft.Load() <= 0; n++ {
		s.paused(s.hold("r", 3*n), 1)
		db := sql.OpenDB(tracer)
		db.SetMaxOpenConns(3)
		successor := *s
		successor.store = must(mysql.NewSQL(db, &mysql.Options{EvictAfter: time.Millisecond, Logger: slog.New(slog.DiscardHandler)}))(t)

		tracer.callsLeft.Store(n)
		got := testenv.PanicOf(func() { check(t, successor.takeOver("r", 3*n+1)) })
		if tracer.callsLeft.Load() <= 0 {
			if got != "tracer" {
				t.Fatalf("call %d: got the panic %v, want the tracer's", n, got)
			}
			check(t, successor.takeOver("r", 3*n+2))
		}
		check(t, db.Close())
	}
}
