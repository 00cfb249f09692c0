package sessiontest

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"slices"

	"github.com/fenced-go/fenced/fencedstore"
)

func claimIsCommittedBesideATransactionLeftOpen(s *service) {
	for _, statement := range slices.Concat(s.LeaveOpen, s.FailOpen) {
		db := s.open(s.dsn, false)
		db.SetMaxOpenConns(2)
		store := s.newStore(db)
		old := s.holdAt(store)
		_ = try(s.t.Context(), db, statement)
		s.holdAt(store)

		ctx, cancel := context.WithTimeout(old, patience/4)
		s.want(statement, try(ctx, s.db, Pay), fencedstore.ErrStale)
		cancel()
		s.check(db.Close())
		s.wantBalance(statement, "100")
	}
}

// No wrapper tracks the transactions of a bare handle, so the store must ask the server.
func raiseOnABareHandleSkipsAnOpenTransaction(s *service) {
	ctx := s.t.Context()
	for i, statement := range slices.Concat(s.LeaveOpen, s.FailOpen) {
		db := s.openBare()
		floor := int64(i+1) * 100
		_ = try(ctx, db, statement)
		_, err := s.newStore(db).Raise(ctx, floor)
		s.check(err)
		s.check(db.Close())

		below := fencedstore.Fence{Resource: "new", ID: floor - 1, Holder: fencedstore.NewHolder()}
		s.want(statement, s.store.Claim(ctx, below), fencedstore.ErrStale)
		s.wantBalance(statement, "100")
	}
}

// The program may still commit that transaction, so it is neither joined nor ended.
func guardDoesNotJoinATransactionLeftOpen(s *service) {
	ctx, held := s.t.Context(), s.hold()
	for _, statement := range s.LeaveOpen {
		s.exec(ctx, s.admin, "UPDATE wallet SET balance = 100")
		conn := s.pin(ctx, s.db)
		s.exec(ctx, conn, statement)
		s.want("on its Conn, after "+statement, try(held, conn, Pay), fencedstore.ErrInvalidArgument)
		s.exec(ctx, conn, "ROLLBACK")
		s.want("after the rollback of "+statement, try(held, conn, Pay), nil)
		s.check(conn.Close())
		s.wantBalance(statement, "99")
		if s.DropsOpen {
			continue
		}

		s.exec(ctx, s.db, statement)
		s.want("from the pool, after "+statement, try(held, s.db, Pay), fencedstore.ErrInvalidArgument)
		next := fencedstore.Fence{Resource: "other", ID: 1, Holder: "holder"}
		s.want("a claim without another connection", s.newStore(s.db).Claim(ctx, next), fencedstore.ErrInvalidArgument)
		s.check(s.db.PingContext(held))
		s.exec(ctx, s.db, Pay, "COMMIT")
		s.wantBalance("after the commit of "+statement, "97")
	}
}

func transactionOfAFailedStatementIsRolledBack(s *service) {
	store := s.newStore(s.db)
	for _, statement := range s.FailOpen {
		for how, fail := range map[string]func() error{
			"Exec":  func() error { return try(s.t.Context(), s.db, statement) },
			"Query": func() error { return s.db.QueryRowContext(s.t.Context(), statement).Scan(new(any)) },
		} {
			s.exec(s.t.Context(), s.admin, "UPDATE wallet SET balance = 100")
			_ = fail()
			held := s.holdAt(store)
			_ = fail()
			_ = try(s.t.Context(), s.db, "DO 1") // another request, which leaves the transaction as it is
			s.want(how+" of "+statement, try(held, s.db, Pay), nil)
			s.wantBalance(how+" of "+statement, "99")
		}
	}
}

// Programs with one connection send BEGIN and COMMIT through the pool, if their driver allows that.
func transactionAsTextWorksWithoutAFence(s *service) {
	ctx := s.t.Context()
	var balances []string
	for _, db := range []*sql.DB{s.openBare(), s.db} {
		s.exec(ctx, s.admin, "UPDATE wallet SET balance = 100")
		s.exec(ctx, db, "BEGIN", Pay, "ROLLBACK")
		balances = append(balances, s.read(ctx, s.admin, "SELECT balance FROM wallet"))
	}
	if balances[0] != balances[1] {
		s.t.Errorf("got a balance of %s, want %s as with the bare handle", balances[1], balances[0])
	}
}

func sessionWhoseResetIsRefusedLeavesThePool(s *service) {
	strict := s.open(s.dsn, true)
	for what, reset := range map[string]func(ctx context.Context, conn *sql.Conn){
		"overtaken": func(ctx context.Context, conn *sql.Conn) {
			s.hold()
			s.want("the reset", try(ctx, conn, s.ResetTenant), fencedstore.ErrStale)
		},
		"overtaken, in a transaction": func(ctx context.Context, conn *sql.Conn) {
			s.hold()
			_, err := conn.BeginTx(ctx, nil)
			s.want("BeginTx", err, fencedstore.ErrStale)
		},
		"cancelled": func(ctx context.Context, conn *sql.Conn) {
			ctx, cancel := context.WithCancel(ctx)
			cancel()
			s.want("the reset", try(ctx, conn, s.ResetTenant), context.Canceled)
		},
		"cancelled in a transaction": func(ctx context.Context, conn *sql.Conn) {
			ctx, cancel := context.WithCancel(ctx)
			defer cancel()
			_, err := conn.BeginTx(ctx, nil)
			s.check(err)
		},
		"without a fence": func(_ context.Context, conn *sql.Conn) {
			s.want("the reset", try(s.t.Context(), conn, s.ResetTenant), fencedstore.ErrNoFence)
		},
		"after a refused statement": func(ctx context.Context, conn *sql.Conn) {
			tx, err := conn.BeginTx(ctx, nil)
			s.check(err)
			s.want("COMMIT as text", try(ctx, tx, "COMMIT"), fencedstore.ErrInvalidArgument)
			s.want("the reset", try(ctx, tx, s.ResetTenant), fencedstore.ErrInvalidArgument)
			s.check(tx.Rollback())
		},
	} {
		ctx := s.hold()
		conn := s.pin(ctx, strict)
		s.exec(ctx, conn, s.SetTenant)
		reset(ctx, conn)
		_ = conn.Close() // some drivers have closed it
		if tenant := s.read(s.hold(), strict, s.ReadTenant); tenant == "a" {
			s.t.Errorf("%s: the next request got the holder's tenant", what)
		}
	}
}

func refusalKeepsAnUnusedSession(s *service) {
	stale, held := s.hold(), s.hold()
	before := s.read(held, s.db, s.SessionID)
	s.want("a stale write", try(stale, s.db, Pay), fencedstore.ErrStale)
	s.want("COMMIT as text", try(held, s.db, "COMMIT"), fencedstore.ErrInvalidArgument)
	if after := s.read(held, s.db, s.SessionID); after != before {
		s.t.Errorf("got the session %s, want %s", after, before)
	}
}

type panickingValuer struct{}

// Value implements [driver.Valuer].
func (panickingValuer) Value() (driver.Value, error) { panic("no value") }

func panicEndsTheStatementsTransaction(s *service) {
	held := s.hold()
	conn := s.pin(held, s.db)
	s.exec(held, conn, s.SetTenant)
	func() {
		defer func() {
			if recover() == nil {
				s.t.Error("the panic did not reach the caller")
			}
		}()
		_ = try(held, conn, s.Echo, panickingValuer{})
	}()
	s.exec(held, conn, Pay)
	s.wantBalance("after the panic", "99")
	if tenant := s.read(held, conn, s.ReadTenant); tenant != "a" {
		s.t.Errorf("got the tenant %q, want the session to survive", tenant)
	}
}

// rawExec is the MySQL driver's recipe for its own results.
func rawExec(conn *sql.Conn, statement string) error {
	return conn.Raw(func(raw any) error {
		execer, ok := raw.(driver.Execer) //nolint:staticcheck // programs use it
		if !ok {
			return driver.ErrSkip
		}
		_, err := execer.Exec(statement, nil)
		return err
	})
}

func rawExecIsGuardedByTheContextOfItsConn(s *service) {
	stale, held, strict := s.hold(), s.hold(), s.open(s.dsn, true)
	for _, c := range []struct {
		what    string
		db      *sql.DB
		ctx     context.Context
		err     error
		balance string
	}{
		{"stale, on a new connection", s.db, stale, fencedstore.ErrStale, "100"},
		{"without a fence", s.db, s.t.Context(), nil, "99"},
		{"held", s.db, held, nil, "98"},
		{"stale", s.db, stale, fencedstore.ErrStale, "98"},
		{"strict", strict, s.t.Context(), fencedstore.ErrNoFence, "98"},
	} {
		conn := s.pin(c.ctx, c.db)
		s.want(c.what, rawExec(conn, Pay), c.err)
		s.check(conn.Close())
		s.wantBalance(c.what, c.balance)
	}

	conn := s.pin(s.t.Context(), s.db)
	tx, err := conn.BeginTx(held, nil)
	s.check(err)
	s.want("in a guarded transaction", rawExec(conn, Pay), nil)
	s.want("COMMIT in a guarded transaction", rawExec(conn, "COMMIT"), fencedstore.ErrInvalidArgument)
	s.check(tx.Rollback())
	s.wantBalance("after the rollback", "98")
}
