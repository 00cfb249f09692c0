package silence_test

import (
	"context"
	"database/sql"
	"errors"

	"github.com/jackc/pgx/v5"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
)

// job is a workload under test. Its run function takes the lock with the given name, inserts one
// row with that name, and returns nil if the row is committed.
type job struct {
	name string
	run  func(ctx context.Context, c *client, name string) error
	// runsOn reports whether a client can run the job. If it is nil, all clients can.
	runsOn func(*client) bool
	// isFirst skips the warm-up run, so the client has no prepared statements or cached state.
	isFirst bool
}

var jobs = []job{
	{name: "a transaction", run: underDo(transaction)},
	{name: "a first transaction", run: underDo(transaction), isFirst: true},
	{name: "a rollback", run: underDo(rollback)},
	{name: "statements outside a transaction", run: underDo(statements)},
	{name: "a repeated claim", run: repeatedClaim},
	{name: "DoTx", run: doTx, runsOn: hasDoTx},
	{name: "Elect", run: elect},
	{name: "statements without a context", run: underDo(withoutContext), runsOn: hasSQL},
	{name: "prepared statements", run: underDo(prepared), runsOn: hasSQL},
	{name: "a lock inside a transaction", run: lateLock, runsOn: hasSQL},
}

func hasSQL(c *client) bool { return c.db != nil }

func hasDoTx(c *client) bool { return c.pool != nil || c.db == c.claimDB }

func (c *client) selectSQL() string { return "SELECT count(*) FROM done WHERE name = " + c.param }

func (c *client) insertSQL() string { return "INSERT INTO done VALUES (" + c.param + ")" }

func (c *client) pgxStore() *postgres.Store {
	store, _ := c.store.(*postgres.Store)
	return store
}

type work func(ctx context.Context, c *client, name string) error

func underDo(w work) func(context.Context, *client, string) error {
	return func(ctx context.Context, c *client, name string) error {
		return c.locker.Do(ctx, name, nil, func(ctx context.Context, _ fencedstore.Fence) error { return w(ctx, c, name) })
	}
}

func elect(ctx context.Context, c *client, name string) error {
	return c.locker.Elect(ctx, name, nil, func(ctx context.Context, _ fencedstore.Fence) error { return transaction(ctx, c, name) })
}

func doTx(ctx context.Context, c *client, name string) error {
	if store, ok := c.store.(fencedstore.TxStore[*sql.Tx]); ok {
		return fencedlock.DoTx(ctx, c.locker, store, []string{name}, nil, func(ctx context.Context, tx *sql.Tx) error {
			return c.writeSQL(ctx, tx, name)
		})
	}
	return fencedlock.DoTx(ctx, c.locker, c.pgxStore(), []string{name}, nil, func(ctx context.Context, tx pgx.Tx) error {
		return c.writePgx(ctx, tx, name)
	})
}

// repeatedClaim claims its fence a second time, as the Locker does after a lost reply.
func repeatedClaim(ctx context.Context, c *client, name string) error {
	return c.locker.Do(ctx, name, nil, func(ctx context.Context, f fencedstore.Fence) error {
		if err := c.store.Claim(ctx, f); err != nil {
			return err
		}
		return statements(ctx, c, name)
	})
}

func statements(ctx context.Context, c *client, name string) error {
	if c.pool != nil {
		return c.writePgx(ctx, c.pgxStore().RepoWith(nil), name)
	}
	return c.writeSQL(ctx, c.db, name)
}

func transaction(ctx context.Context, c *client, name string) error {
	return c.inTx(ctx, name, nil)
}

var errChangedMind = errors.New("the job has changed its mind")

func rollback(ctx context.Context, c *client, name string) error {
	return c.inTx(ctx, name, errChangedMind)
}

func (c *client) inTx(ctx context.Context, name string, failure error) error {
	if c.pool != nil {
		return pgx.BeginFunc(ctx, c.pgxStore().RepoWith(nil), func(tx pgx.Tx) error {
			return errors.Join(c.writePgx(ctx, tx, name), failure)
		})
	}
	return c.inSQLTx(ctx, func(tx *sql.Tx) error { return errors.Join(c.writeSQL(ctx, tx, name), failure) })
}

func (c *client) inSQLTx(ctx context.Context, fn func(*sql.Tx) error) error {
	tx, err := c.db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback() }()
	if err := fn(tx); err != nil {
		return err
	}
	return tx.Commit()
}

func withoutContext(ctx context.Context, c *client, name string) error {
	return c.inSQLTx(ctx, func(tx *sql.Tx) error { return c.writeSQL(context.Background(), tx, name) })
}

func prepared(ctx context.Context, c *client, name string) error {
	read, err := c.db.PrepareContext(ctx, c.selectSQL())
	if err != nil {
		return err
	}
	defer func() { _ = read.Close() }()
	if err := read.QueryRowContext(ctx, name).Scan(new(int)); err != nil {
		return err
	}
	return c.inSQLTx(ctx, func(tx *sql.Tx) error {
		write, err := tx.PrepareContext(ctx, c.insertSQL()) //nolint:sqlclosecheck // Commit closes it
		if err != nil {
			return err
		}
		_, err = write.ExecContext(ctx, name)
		return err
	})
}

// lateLock takes its lock inside a transaction. The library sets no timeout on requests before the
// lock, so c.spared makes sure that they get an answer.
func lateLock(ctx context.Context, c *client, name string) error {
	c.spared.Store(true)
	return c.inSQLTx(ctx, func(tx *sql.Tx) error {
		return c.locker.Do(ctx, name, nil, func(ctx context.Context, _ fencedstore.Fence) error {
			c.spared.Store(false)
			return c.writeSQL(ctx, tx, name)
		})
	})
}

type sqlHandle interface {
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
	QueryRowContext(ctx context.Context, query string, args ...any) *sql.Row
}

func (c *client) writeSQL(ctx context.Context, db sqlHandle, name string) error {
	if err := db.QueryRowContext(ctx, c.selectSQL(), name).Scan(new(int)); err != nil {
		return err
	}
	_, err := db.ExecContext(ctx, c.insertSQL(), name)
	return err
}

func (c *client) writePgx(ctx context.Context, db postgres.DBTX, name string) error {
	if err := db.QueryRow(ctx, c.selectSQL(), name).Scan(new(int)); err != nil {
		return err
	}
	_, err := db.Exec(ctx, c.insertSQL(), name)
	return err
}
