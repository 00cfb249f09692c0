package wrappertest

import (
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	fencedpg "github.com/fenced-go/fenced/fencedstore/postgres"
)

// pgxSession is a session of a pool, or of a Repo on it.
type pgxSession struct {
	db   pgxPoolLike
	pool *pgxpool.Pool
	txs  []pgx.Tx // outermost first
}

func (s *pgxSession) inTx() bool { return len(s.txs) > 0 }

func (s *pgxSession) disconnect() {
	if s.inTx() {
		_ = s.txs[0].Rollback(context.Background())
	}
	s.txs = nil
	s.pool.Reset()
}

func (s *pgxSession) run(ctx context.Context, st step, out *transcript) {
	if !s.inTx() {
		switch st.kind {
		case beginStep:
			if tx, err := s.db.BeginTx(ctx, pgxOptions(st.opts)); out.ok("BeginTx", err) {
				s.txs = append(s.txs, tx)
			}
		case commitStep, rollbackStep:
		default:
			runPgx(ctx, s.db, st, out)
		}
		return
	}
	tx := s.txs[len(s.txs)-1]
	switch st.kind {
	case beginStep:
		if nested, err := tx.Begin(ctx); out.ok("Begin", err) {
			s.txs = append(s.txs, nested)
		}
	case commitStep, rollbackStep:
		end := tx.Commit
		if st.kind == rollbackStep {
			end = tx.Rollback
		}
		out.ok("end", end(ctx))
		out.ok("Rollback after the end", tx.Rollback(ctx))
		s.txs = s.txs[:len(s.txs)-1]
	default:
		if !st.isPrepared || out.ok("Prepare", errorOf(tx.Prepare(ctx, st.sql, st.sql))) {
			runPgx(ctx, tx, st, out)
		}
	}
}

func runPgx(ctx context.Context, db fencedpg.DBTX, st step, out *transcript) {
	switch st.kind {
	case batchStep:
		b := &pgx.Batch{}
		for _, queued := range st.batch {
			b.Queue(queued.sql, queued.args...)
		}
		results := db.SendBatch(ctx, b)
		for _, queued := range st.batch {
			readPgx(results, queued.kind, out)
		}
		out.ok("BatchResults.Close", results.Close())
	case copyStep:
		n, err := db.CopyFrom(ctx, pgx.Identifier{"item"}, []string{"id", "qty"}, pgx.CopyFromRows(st.rows))
		out.ok("CopyFrom", err)
		out.value("CopyFrom", n)
	default:
		readPgx(pgxCall{ctx, db, st}, st.kind, out)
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
	step
}

// Exec implements pgxResults.
func (c pgxCall) Exec() (pgconn.CommandTag, error) { return c.db.Exec(c.ctx, c.sql, c.args...) }

// Query implements pgxResults.
func (c pgxCall) Query() (pgx.Rows, error) { return c.db.Query(c.ctx, c.sql, c.args...) }

// QueryRow implements pgxResults.
func (c pgxCall) QueryRow() pgx.Row { return c.db.QueryRow(c.ctx, c.sql, c.args...) }

func readPgx(results pgxResults, kind stepKind, out *transcript) {
	switch kind {
	case execStep:
		tag, err := results.Exec()
		if out.ok("Exec", err) {
			out.value("tag", tag)
		}
	case rowStep:
		var n int64
		out.ok("Row.Scan", results.QueryRow().Scan(&n))
		out.value("Row.Scan", n)
	default:
		rows, err := results.Query()
		if !out.ok("Query", err) {
			return
		}
		defer rows.Close()
		readPgxRows(rows, kind == peekStep, out)
	}
}

func readPgxRows(rows pgx.Rows, onlyFirst bool, out *transcript) {
	for _, f := range rows.FieldDescriptions() {
		f.TableOID = min(f.TableOID, 1) // a table that an operation creates has another in each database
		out.value("FieldDescription", f)
	}
	for rows.Next() {
		values, err := rows.Values()
		if err != nil {
			out.ok("Values", err)
		}
		if out.row(values); onlyFirst {
			break
		}
	}
	out.endRows()
	rows.Close()
	out.ok("Rows.Err", rows.Err())
	out.value("tag", rows.CommandTag())
}
