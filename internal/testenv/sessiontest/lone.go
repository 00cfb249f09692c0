package sessiontest

import (
	"context"
	"database/sql"
	"errors"
	"os"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/testenv"
)

// The cases here are about the transaction that the wrapper puts around a lone statement.

func loneStatementReturnsAtItsDeadline(s *service) {
	testenv.SkipIfShort(s.t)
	committed := false
	for _, text := range s.OwnStatements {
		held := s.hold()
		dsn, proxy := s.Proxy(s.t, s.dsn)
		db := s.open(dsn, false)
		s.check(db.PingContext(held))
		proxy.CutRepliesAt(text)
		unfreeze := time.AfterFunc(patience/4, proxy.Reset)

		ctx, cancel := context.WithTimeout(held, time.Second)
		err := try(ctx, db, Pay)
		cancel()
		if !unfreeze.Stop() {
			s.t.Errorf("the call hangs in %s", text)
		}
		switch {
		case text == s.Commit:
			s.want("frozen in "+text, err, fencedstore.ErrUnknownOutcome)
			committed = true
		case committed:
			s.want("frozen in "+text, err, nil)
		case errors.Is(err, os.ErrDeadlineExceeded): // the timer of pgdriver's socket came first
			s.want("frozen in "+text, err, os.ErrDeadlineExceeded)
		default:
			s.want("frozen in "+text, err, context.DeadlineExceeded)
		}
		proxy.Reset()
	}
}

func lostCommitOfASelectRaisesNoAlert(s *service) {
	var alerts atomic.Int32
	defer fencedstore.Observe(fencedstore.Observer{OutcomeUnknown: func(_ context.Context, err *fencedstore.UnknownOutcomeError) {
		if err.Fence.Resource == s.t.Name() {
			alerts.Add(1)
		}
	}})()
	dsn, proxy := s.Proxy(s.t, s.dsn)
	db := s.open(dsn, false)
	for _, c := range []struct {
		statement string
		alerts    int32
		next      error // of the holder's next write
	}{
		{statement: "SELECT balance FROM wallet"},
		{statement: "SELECT round(abs(balance)) FROM wallet WHERE balance IN (1, 2)"},
		{statement: "SELECT sqrt(4)", alerts: 1, next: fencedstore.ErrUnknownOutcome}, // an unlisted function may write
		{statement: Pay, alerts: 1, next: fencedstore.ErrUnknownOutcome},
	} {
		held := s.hold()
		proxy.LoseReply(s.Commit)
		s.want(c.statement, try(held, db, c.statement), fencedstore.ErrUnknownOutcome) // a view can call a function that writes
		s.want("the write after "+c.statement, try(held, db, Pay), c.next)
		if got := alerts.Swap(0); got != c.alerts {
			s.t.Errorf("%s: got %d alerts, want %d", c.statement, got, c.alerts)
		}
	}
}

func slowLoopGetsAllRows(s *service) {
	testenv.SkipIfShort(s.t)
	s.exec(s.t.Context(), s.admin, s.LargeSetup...)
	held := s.hold()
	conn := s.pin(held, s.db)
	s.exec(s.t.Context(), conn, s.Impatient)
	for _, query := range s.LargeReads {
		if n, err := s.readSlowly(held, conn, query); n != LargeRows || err != nil {
			s.t.Errorf("%s: got %d rows, %v, want %d", query, n, err, LargeRows)
		}
	}
}

// readSlowly counts rows whose first column counts from 1. It takes about five seconds, and never
// pauses for long.
func (s *service) readSlowly(ctx context.Context, conn *sql.Conn, query string) (n int, err error) {
	rows, err := conn.QueryContext(ctx, query)
	if err != nil {
		return 0, err
	}
	defer func() { _ = rows.Close() }()
	columns, err := rows.Columns()
	s.check(err)
	var number string
	dest := []any{&number}
	for range columns[1:] {
		dest = append(dest, new(sql.RawBytes))
	}
	pace := time.NewTicker(10 * time.Millisecond)
	defer pace.Stop()
	for rows.Next() {
		n++
		s.check(rows.Scan(dest...))
		if number != strconv.Itoa(n) {
			s.t.Fatalf("%s: row %d has the number %s", query, n, number)
		}
		if n%(LargeRows/500) == 0 {
			<-pace.C
		}
	}
	return n, rows.Err()
}
