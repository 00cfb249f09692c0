package wrappertest

import (
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	fencedpg "github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/testenv/parity"
)

const (
	batchStep parity.Kind = "SendBatch"
	copyStep  parity.Kind = "CopyFrom"
)

func sendBatch(steps ...parity.Step) parity.Step { return parity.Step{Kind: batchStep, Batch: steps} }

// copyItems takes the id and qty of each item.
func copyItems(rows ...[]any) parity.Step { return parity.Step{Kind: copyStep, Args: []any{rows}} }

// pgxSession is a [parity.Session] of a pool, or of a Repo on it. It pins no connection.
type pgxSession struct {
	db   pgxPoolLike
	pool *pgxpool.Pool
	txs  []pgx.Tx // outermost first
}

// InTx implements [parity.Session].
func (s *pgxSession) InTx() bool { return len(s.txs) > 0 }

// Disconnect implements [parity.Session].
func (s *pgxSession) Disconnect() {
	if s.InTx() {
		_ = s.txs[0].Rollback(context.Background())
	}
	s.txs = nil
	s.pool.Reset()
}

// Run implements [parity.Session].
func (s *pgxSession) Run(ctx context.Context, st parity.Step, out *parity.Transcript) {
	if !s.InTx() {
		switch st.Kind {
		case parity.BeginStep:
			if tx, err := s.db.BeginTx(ctx, pgxOptions(st.Opts)); out.OK("BeginTx", err) {
				s.txs = append(s.txs, tx)
			}
		case parity.CommitStep, parity.RollbackStep:
		default:
			runPgx(ctx, s.db, st, out)
		}
		return
	}
	tx := s.txs[len(s.txs)-1]
	switch st.Kind {
	case parity.BeginStep:
		if nested, err := tx.Begin(ctx); out.OK("Begin", err) {
			s.txs = append(s.txs, nested)
		}
	case parity.CommitStep, parity.RollbackStep:
		end := tx.Commit
		if st.Kind == parity.RollbackStep {
			end = tx.Rollback
		}
		out.OK("end", end(ctx))
		out.OK("Rollback after the end", tx.Rollback(ctx))
		s.txs = s.txs[:len(s.txs)-1]
	default:
		if !st.IsPrepared || out.OK("Prepare", errorOf(tx.Prepare(ctx, st.SQL, st.SQL))) {
			runPgx(ctx, tx, st, out)
		}
	}
}

func runPgx(ctx context.Context, db fencedpg.DBTX, st parity.Step, out *parity.Transcript) {
	switch st.Kind {
	case batchStep:
		b := &pgx.Batch{}
		for _, queued := range st.Batch {
			b.Queue(queued.SQL, queued.Args...)
		}
		results := db.SendBatch(ctx, b)
		for _, queued := range st.Batch {
			readPgx(results, queued, out)
		}
		out.OK("BatchResults.Close", results.Close())
	case parity.PinStep, parity.UnpinStep:
	case copyStep:
		rows, _ := st.Args[0].([][]any)
		n, err := db.CopyFrom(ctx, pgx.Identifier{"item"}, []string{"id", "qty"}, pgx.CopyFromRows(rows))
		out.OK("CopyFrom", err)
		out.Value("CopyFrom", n)
	default:
		readPgx(pgxCall{ctx, db, st}, st, out)
	}
}

// pgxResults are the results of a batch or of a pgxCall.
type pgxResults interface {
	Exec() (pgconn.CommandTag, error)
	Query() (pgx.Rows, error)
	QueryRow() pgx.Row
}

// pgxCall is a statement outside a batch.
type pgxCall struct {
	ctx context.Context
	db  fencedpg.DBTX
	parity.Step
}

// Exec implements pgxResults.
func (c pgxCall) Exec() (pgconn.CommandTag, error) { return c.db.Exec(c.ctx, c.SQL, c.Args...) }

// Query implements pgxResults.
func (c pgxCall) Query() (pgx.Rows, error) { return c.db.Query(c.ctx, c.SQL, c.Args...) }

// QueryRow implements pgxResults.
func (c pgxCall) QueryRow() pgx.Row { return c.db.QueryRow(c.ctx, c.SQL, c.Args...) }

func readPgx(results pgxResults, st parity.Step, out *parity.Transcript) {
	switch st.Kind {
	case parity.ExecStep:
		tag, err := results.Exec()
		if out.OK("Exec", err) {
			out.Value("tag", tag)
		}
	case parity.RowStep:
		var n int64
		out.OK("Row.Scan", results.QueryRow().Scan(&n))
		out.Value("Row.Scan", n)
	default:
		rows, err := results.Query()
		if !out.OK("Query", err) {
			return
		}
		defer rows.Close()
		readPgxRows(rows, st.MaxRows, out)
	}
}

func readPgxRows(rows pgx.Rows, maxRows int, out *parity.Transcript) {
	for _, f := range rows.FieldDescriptions() {
		f.TableOID = min(f.TableOID, 1) // a table that an operation creates has another in each database
		out.Value("FieldDescription", f)
	}
	out.Rows(maxRows, rows.Next, rows.Values)
	rows.Close()
	out.OK("Rows.Err", rows.Err())
	out.Value("tag", rows.CommandTag())
}
