package nesting_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/fencedstore/redisstore"
)

// style says how a write API gets its fences, such as from the context or as an argument.
type style int

const (
	fromContext  style = iota
	asArgument         // a store's method; it also checks the other locks in ctx
	withoutStore       // a function such as Guard, which cannot tell if a lock lists this database
	withOwnLock        // DoTx
	withBareDB         // RunOnce or Queue without a Repo
)

// call is one API for writing. Its write function inserts an entry with the given id. The argument
// f is a valid fence, which ctx may lack.
type call struct {
	name  string
	style style
	write func(ctx context.Context, f fencedstore.Fence, id int64) error
}

// transaction is one API for running a transaction. It commits if the body returns nil.
type transaction struct {
	name  string
	style style
	run   func(ctx context.Context, f fencedstore.Fence, level sql.IsolationLevel, fn body) error
}

type body func(ctx context.Context, tx openTx) error

type openTx struct {
	exec, prepare func(ctx context.Context, query string) error
}

func (fn body) onPgx(ctx context.Context, tx pgx.Tx) error {
	return fn(ctx, openTx{
		exec:    func(ctx context.Context, query string) error { return errorOf(tx.Exec(ctx, query)) },
		prepare: func(ctx context.Context, query string) error { return errorOf(tx.Prepare(ctx, "", query)) },
	})
}

func (fn body) onSQL(ctx context.Context, tx *sql.Tx) error {
	return fn(ctx, openTx{
		exec: func(ctx context.Context, query string) error { return errorOf(tx.ExecContext(ctx, query)) },
		prepare: func(ctx context.Context, query string) error {
			return errorOf(tx.PrepareContext(ctx, query))
		},
	})
}

func (tr transaction) at(level sql.IsolationLevel) call {
	return call{fmt.Sprint(tr.name, " at ", level), tr.style, func(ctx context.Context, f fencedstore.Fence, id int64) error {
		return tr.run(ctx, f, level, func(ctx context.Context, tx openTx) error { return tx.exec(ctx, insert(id)) })
	}}
}

const read = "SELECT count(*) FROM setting"

func insert(id int64) string { return fmt.Sprintf("INSERT INTO entry (id) VALUES (%d)", id) }

func redisCalls(store *redisstore.Store) []call {
	return []call{{"Pipelined", asArgument, func(ctx context.Context, f fencedstore.Fence, id int64) error {
		return store.Pipelined(ctx, f, func(p redis.Pipeliner) error { return p.Incr(ctx, fmt.Sprint(id)).Err() })
	}}}
}

func sqlCalls(db *sql.DB) []call {
	return []call{
		{"Exec", fromContext, func(ctx context.Context, _ fencedstore.Fence, id int64) error {
			return errorOf(db.ExecContext(ctx, insert(id)))
		}},
		{"QueryRow", fromContext, func(ctx context.Context, _ fencedstore.Fence, id int64) error {
			err := db.QueryRowContext(ctx, insert(id)).Scan()
			if errors.Is(err, sql.ErrNoRows) {
				return nil
			}
			return err
		}},
		{"Stmt.Exec", fromContext, func(ctx context.Context, _ fencedstore.Fence, id int64) error {
			stmt, err := db.PrepareContext(ctx, insert(id))
			if err != nil {
				return err
			}
			defer func() { _ = stmt.Close() }()
			return errorOf(stmt.ExecContext(ctx))
		}},
	}
}

func inSQLTx(ctx context.Context, db *sql.DB, level sql.IsolationLevel, fn func(context.Context, *sql.Tx) error) error {
	tx, err := db.BeginTx(ctx, &sql.TxOptions{Isolation: level})
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback() }()
	if err := fn(ctx, tx); err != nil {
		return err
	}
	return tx.Commit()
}

func guardSQL(bare *sql.DB) call {
	return call{"GuardSQL", withoutStore, func(ctx context.Context, f fencedstore.Fence, id int64) error {
		return inSQLTx(ctx, bare, sql.LevelDefault, func(ctx context.Context, tx *sql.Tx) error {
			return errors.Join(postgres.GuardSQL(ctx, tx, f), errorOf(tx.ExecContext(ctx, insert(id))))
		})
	}}
}

func sqlBeginTx(db *sql.DB) transaction {
	return transaction{"DB.BeginTx", fromContext, func(ctx context.Context, _ fencedstore.Fence, level sql.IsolationLevel, fn body) error {
		return inSQLTx(ctx, db, level, fn.onSQL)
	}}
}

func sqlDoTx(locker *fencedlock.Locker, store sqlStore) transaction {
	return transaction{"DoTx", withOwnLock, func(ctx context.Context, _ fencedstore.Fence, level sql.IsolationLevel, fn body) error {
		return fencedlock.DoTx(ctx, locker, store.WithTxOptions(sql.TxOptions{Isolation: level}), []string{newName()}, listing(store), fn.onSQL)
	}}
}

const insertQuery = "INSERT INTO entry (id) VALUES ($1) RETURNING id"

func insertBatch(id int64) *pgx.Batch {
	b := &pgx.Batch{}
	b.Queue(insertQuery, id)
	return b
}

func repoCalls(repo *postgres.Repo) []call {
	return []call{
		{"Repo.Exec", fromContext, func(ctx context.Context, _ fencedstore.Fence, id int64) error {
			return errorOf(repo.Exec(ctx, insertQuery, id))
		}},
		{"Repo.QueryRow", fromContext, func(ctx context.Context, _ fencedstore.Fence, id int64) error {
			return repo.QueryRow(ctx, insertQuery, id).Scan(&id)
		}},
		{"Repo.SendBatch", fromContext, func(ctx context.Context, _ fencedstore.Fence, id int64) error {
			return repo.SendBatch(ctx, insertBatch(id)).Close()
		}},
		{"Repo.CopyFrom", fromContext, func(ctx context.Context, _ fencedstore.Fence, id int64) error {
			return errorOf(repo.CopyFrom(ctx, pgx.Identifier{"entry"}, []string{"id"}, pgx.CopyFromRows([][]any{{id}})))
		}},
		{"RunOnce", fromContext, func(ctx context.Context, _ fencedstore.Fence, id int64) error {
			return errorOf(postgres.RunOnce(ctx, repo, newName(), func(tx pgx.Tx) error { return errorOf(tx.Exec(ctx, insertQuery, id)) }))
		}},
	}
}

func pgxCalls(t *testing.T, store *postgres.Store, bare postgres.DB) []call {
	t.Helper()
	return append(repoCalls(store.RepoWith(nil)), []call{
		{"Store.Exec", asArgument, func(ctx context.Context, f fencedstore.Fence, id int64) error {
			return errorOf(store.Exec(ctx, f, insertQuery, id))
		}},
		{"Store.SendBatch", asArgument, func(ctx context.Context, f fencedstore.Fence, id int64) error {
			return store.SendBatch(ctx, f, insertBatch(id))
		}},
		{"Store.SendBatchMany", asArgument, func(ctx context.Context, f fencedstore.Fence, id int64) error {
			return store.SendBatchMany(ctx, []fencedstore.Fence{f}, insertBatch(id))
		}},
		{"Store.InTxMany", asArgument, func(ctx context.Context, f fencedstore.Fence, id int64) error {
			return store.InTxMany(ctx, []fencedstore.Fence{f}, func(tx pgx.Tx) error { return errorOf(tx.Exec(ctx, insertQuery, id)) })
		}},
		guardOn(bare),
		upsert(t, store),
	}...)
}

func guardOn(db postgres.DB) call {
	return call{"Guard", withoutStore, func(ctx context.Context, f fencedstore.Fence, id int64) error {
		return pgx.BeginTxFunc(ctx, db, pgx.TxOptions{}, func(tx pgx.Tx) error {
			return errors.Join(postgres.Guard(ctx, tx, f), errorOf(tx.Exec(ctx, insertQuery, id)))
		})
	}}
}

func onBareDB(name string, run func(context.Context, func(pgx.Tx) error) error) call {
	return call{name + " on a bare DB", withBareDB, func(ctx context.Context, _ fencedstore.Fence, id int64) error {
		// The statement has no fence, so that only the context of the call can guard it.
		return run(ctx, func(tx pgx.Tx) error { return errorOf(tx.Exec(fencedstore.WithoutFences(ctx), insert(id))) })
	}}
}

func upsert(t *testing.T, store *postgres.Store) call {
	t.Helper()
	rows := must(store.Rows(pgx.Identifier{"entry"}, "id"))(t)
	return call{"RowTable.Upsert", asArgument, func(ctx context.Context, f fencedstore.Fence, id int64) error {
		return errorOf(rows.Upsert(ctx, f, map[string]any{"note": 1}, id))
	}}
}

func pgxTransactions(locker *fencedlock.Locker, store *postgres.Store) []transaction {
	at := func(level sql.IsolationLevel) pgx.TxOptions {
		return pgx.TxOptions{IsoLevel: pgx.TxIsoLevel(strings.ToLower(level.String()))}
	}
	repo := store.RepoWith(&postgres.RepoOptions{AllowUnfenced: true})
	return []transaction{
		{"Repo.BeginTx", fromContext, func(ctx context.Context, _ fencedstore.Fence, level sql.IsolationLevel, fn body) error {
			return pgx.BeginTxFunc(ctx, repo, at(level), func(tx pgx.Tx) error { return fn.onPgx(ctx, tx) })
		}},
		{"InTxOptions", asArgument, func(ctx context.Context, f fencedstore.Fence, level sql.IsolationLevel, fn body) error {
			return store.InTxOptions(ctx, f, at(level), func(tx pgx.Tx) error { return fn.onPgx(ctx, tx) })
		}},
		{"DoTx", withOwnLock, func(ctx context.Context, _ fencedstore.Fence, level sql.IsolationLevel, fn body) error {
			return fencedlock.DoTx(ctx, locker, store.WithTxOptions(at(level)), []string{newName()}, listing(store), fn.onPgx)
		}},
	}
}
