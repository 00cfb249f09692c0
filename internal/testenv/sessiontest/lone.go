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
	held := s.hold()
	committed := false
	for _, text := range s.OwnStatements {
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
	held, db := s.hold(), s.open(dsn, false)
	for statement, want := range map[string]int32{"SELECT balance FROM wallet": 0, Pay: 1} {
		proxy.LoseReply(s.Commit)
		s.want(statement, try(held, db, statement), fencedstore.ErrUnknownOutcome) // a SELECT can call a function that writes
		if got := alerts.Swap(0); got != want {
			s.t.Errorf("%s: got %d alerts, want %d", statement, got, want)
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
