package postgres_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	_ "github.com/jackc/pgx/v5/stdlib" // registers the driver "pgx"

	"github.com/fenced-go/fenced/fencedstore"
	fencedpg "github.com/fenced-go/fenced/fencedstore/postgres"
)

// A holder claims its fence, and then works under the guard of it. f comes from
// a lock: fencedlock.Lock.Fence.
func Example() {
	ctx := context.Background()
	f := fencedstore.Fence{}
	pool, err := pgxpool.New(ctx, os.Getenv("DATABASE_URL"))
	if err != nil {
		log.Fatal(err)
	}
	defer pool.Close()
	store, err := fencedpg.New(pool, nil)
	if err != nil {
		log.Fatal(err)
	}
	if err := store.Check(ctx); err != nil {
		log.Fatal(err) // says what to run
	}
	if err := store.Claim(ctx, f); err != nil {
		log.Fatal(err)
	}
	err = store.InTx(ctx, f, func(tx pgx.Tx) error {
		var balance int64
		if err := tx.QueryRow(ctx, "select balance from account where id = 7").Scan(&balance); err != nil {
			return err
		}
		_, err := tx.Exec(ctx, "update account set balance = $1 where id = 7", balance-10)
		return err
	})
	switch {
	case err == nil: // committed
	case errors.Is(err, fencedstore.ErrStale):
		log.Print("somebody else has taken over: stop")
	case errors.Is(err, fencedstore.ErrUnknownOutcome):
		log.Print("it may have been committed: look, or do it again in a way that may be repeated")
	default:
		log.Print("nothing was committed: ", err)
	}
}

// A transaction reads and writes under the guard of a fence. The database is migrated,
// and account 1 has a balance of 100.
func ExampleStore_InTx() {
	ctx := context.Background()
	pool, err := pgxpool.New(ctx, os.Getenv("DATABASE_URL"))
	if err != nil {
		log.Fatal(err)
	}
	defer pool.Close()
	store, err := fencedpg.New(pool, nil)
	if err != nil {
		log.Fatal(err)
	}

	// In a real program a lock gives the fence: fencedlock.Lock.Fence.
	fence := fencedstore.Fence{Resource: "account/1", ID: 1, Holder: fencedstore.NewHolder()}
	if err := store.Claim(ctx, fence); err != nil {
		log.Fatal(err)
	}

	err = store.InTx(ctx, fence, func(tx pgx.Tx) error {
		var balance int64
		if err := tx.QueryRow(ctx, "select balance from account where id = 1").Scan(&balance); err != nil {
			return err
		}
		_, err := tx.Exec(ctx, "update account set balance = $1 where id = 1", balance-10)
		return err
	})
	if err != nil {
		log.Fatal(err) // fencedstore.ErrStale if a newer holder has claimed
	}

	var balance int64
	if err := pool.QueryRow(ctx, "select balance from account where id = 1").Scan(&balance); err != nil {
		log.Fatal(err)
	}
	fmt.Println("balance:", balance)
	// Output: balance: 90
}

// One Repo replaces the pool of a whole service: it guards the calls whose context has a
// fence. The database is migrated, and account 2 has a balance of 100.
func ExampleStore_RepoWith() {
	ctx := context.Background()
	pool, err := pgxpool.New(ctx, os.Getenv("DATABASE_URL"))
	if err != nil {
		log.Fatal(err)
	}
	defer pool.Close()
	store, err := fencedpg.New(pool, nil)
	if err != nil {
		log.Fatal(err)
	}
	repo := store.RepoWith(&fencedpg.RepoOptions{AllowUnfenced: true}) // with sqlc: db.New(repo)

	// In a real program a lock gives the fence: fencedlock.Lock.Fence.
	fence := fencedstore.Fence{Resource: "account/2", ID: 1, Holder: fencedstore.NewHolder()}
	if err := store.Claim(ctx, fence); err != nil {
		log.Fatal(err)
	}

	fencedCtx := fencedstore.NewContext(ctx, fence)
	if _, err := repo.Exec(fencedCtx, "update account set balance = balance - $1 where id = 2", 20); err != nil {
		log.Fatal(err) // fencedstore.ErrStale if a newer holder has claimed
	}

	// ctx has no fence, so AllowUnfenced passes this read to the pool.
	var balance int64
	if err := repo.QueryRow(ctx, "select balance from account where id = 2").Scan(&balance); err != nil {
		log.Fatal(err)
	}
	fmt.Println("balance:", balance)
	// Output: balance: 80
}

// Code on database/sql stays as it is: the sql.DB guards the calls whose context has a
// fence. The database is migrated, and account 3 has a balance of 100.
func ExampleOpenSQL() {
	ctx := context.Background()
	db, err := fencedpg.OpenSQL("pgx", os.Getenv("DATABASE_URL"), nil) // the driver of pgx/v5/stdlib
	if err != nil {
		log.Fatal(err)
	}
	defer func() { _ = db.Close() }()
	store, err := fencedpg.NewSQL(db, nil)
	if err != nil {
		log.Fatal(err)
	}

	// In a real program a lock gives the fence: fencedlock.Lock.Fence.
	fence := fencedstore.Fence{Resource: "account/3", ID: 1, Holder: fencedstore.NewHolder()}
	if err := store.Claim(ctx, fence); err != nil {
		log.Fatal(err)
	}

	ctx = fencedstore.NewContext(ctx, fence)
	if _, err := db.ExecContext(ctx, "update account set balance = balance - $1 where id = 3", 30); err != nil {
		log.Fatal(err) // fencedstore.ErrStale if a newer holder has claimed
	}

	var balance int64
	if err := db.QueryRowContext(ctx, "select balance from account where id = 3").Scan(&balance); err != nil {
		log.Fatal(err)
	}
	fmt.Println("balance:", balance)
	// Output: balance: 70
}

// A repository on sqlc's DBTX is guarded by handing it Repo; each call finds its
// fence in the context.
func ExampleRepo() {
	var store *fencedpg.Store   // from New
	var f fencedstore.Fence     // from the lock
	repo := store.RepoWith(nil) // with sqlc: db.New(repo)
	ctx := fencedstore.NewContext(context.Background(), f)
	tag, err := repo.Exec(ctx, "update account set closed = true where id = $1", 7)
	switch {
	case err != nil:
		log.Fatal(err)
	case tag.RowsAffected() == 0:
		log.Print("no such account") // a stale fence would be an error
	}
}

// A batch and its guard are one transaction and one round trip.
func ExampleStore_SendBatch() {
	var store *fencedpg.Store
	var f fencedstore.Fence
	b := &pgx.Batch{}
	b.Queue("update account set balance = balance - 10 where id = $1", 7)
	b.Queue("insert into invoice (account, amount) values ($1, 10) returning id", 7).QueryRow(func(row pgx.Row) error {
		var id int64
		return row.Scan(&id)
	})
	if err := store.SendBatch(context.Background(), f, b); err != nil {
		log.Fatal(err)
	}
}

// Transactions of database/sql are guarded by their first statement.
func ExampleGuardSQL() {
	var db *sql.DB
	var f fencedstore.Fence
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		log.Fatal(err)
	}
	defer func() { _ = tx.Rollback() }()
	if err := fencedpg.GuardSQL(ctx, tx, f); err != nil {
		log.Fatal(err)
	}
	if _, err := tx.ExecContext(ctx, "update account set balance = 0 where id = 7"); err != nil {
		log.Fatal(err)
	}
	if err := fencedpg.CommitOutcome(tx.Commit()); err != nil {
		log.Fatal(err)
	}
}

// The tables of a resource are protected once, in a migration of the
// application, first on trial.
func ExampleProtect() {
	ctx := context.Background()
	var migration pgx.Tx // or a pool
	onTrial := &fencedpg.ProtectOptions{WarnOnly: true}
	if err := fencedpg.Protect(ctx, migration, "public.stock", "stock", onTrial); err != nil {
		log.Fatal(err)
	}
	// SELECT * FROM fencedstore.warnings tells who would be refused. When nobody
	// is left:
	if err := fencedpg.Protect(ctx, migration, "public.stock", "stock", nil); err != nil {
		log.Fatal(err)
	}
}

// Rows of one table may belong to different resources, here tenant/7 and so on.
func ExampleProtectBy() {
	var migration pgx.Tx
	if err := fencedpg.ProtectBy(context.Background(), migration, "invoice", "tenant_id", "tenant/", nil); err != nil {
		log.Fatal(err)
	}
}

// Where every row is a resource of its own, the row carries the mark.
func ExampleStore_Rows() {
	ctx := context.Background()
	var store *fencedpg.Store
	var f fencedstore.Fence // of the lock "account/7"
	accounts, err := store.Rows(pgx.Identifier{"public", "account"}, "id")
	if err != nil {
		log.Fatal(err)
	}
	// The new values depend on no read. Otherwise, call accounts.Claim, read, and call accounts.Update.
	changed, err := accounts.WithoutClaim().Update(ctx, f, map[string]any{"balance": 12, "note": "closed"}, 7)
	switch {
	case errors.Is(err, fencedstore.ErrStale):
		log.Print("somebody newer has written the row: stop")
	case errors.Is(err, fencedstore.ErrNotFound):
		log.Print("there is no such row")
	case err != nil:
		log.Fatal(err)
	case !changed:
		log.Print("a trigger left the row as it was")
	}
}

// Marks of resources that nobody has used for a month are forgotten.
func ExampleStore_Forget() {
	var store *fencedpg.Store // of a role that may execute fencedstore.forget
	for {
		n, err := store.Forget(context.Background(), 30*24*time.Hour, nil)
		if err != nil {
			log.Fatal(err)
		}
		if n < fencedpg.DefaultForgetMax {
			break
		}
	}
}

func ExampleNew() {
	_, err := fencedpg.New(nil, &fencedpg.Options{LockTimeout: time.Second})
	_, _ = fmt.Fprintln(os.Stdout, err)
	// Output: postgres: db is nil
}

func ExampleSchemaError() {
	err := error(&fencedpg.SchemaError{Have: 1, Want: 2})
	_, _ = fmt.Fprintln(os.Stdout, errors.Is(err, fencedpg.ErrSchema))
	_, _ = fmt.Fprintln(os.Stdout, err)
	// Output:
	// true
	// postgres: schema fencedstore has version 1, older than 2: run migrate.Up or `fenced migrate up`
}

func ExampleRightsError() {
	err := &fencedpg.RightsError{Role: "app", Missing: []string{"USAGE ON SCHEMA fencedstore", "EXECUTE ON FUNCTION fencedstore.claim"}}
	_, _ = fmt.Fprintln(os.Stdout, err)
	// Output: postgres: rights missing: as the schema's owner, run what `fenced grants app` prints
}

func ExampleUnfencedError() {
	server := &pgconn.PgError{Severity: "ERROR", Code: "ZF004", Detail: "stock", Message: `UPDATE on public.stock is refused: it is fenced by "stock"`}
	err := error(&fencedpg.UnfencedError{Resource: "stock", Err: server})
	_, _ = fmt.Fprintln(os.Stdout, errors.Is(err, fencedstore.ErrNoFence))
	_, _ = fmt.Fprintln(os.Stdout, err)
	// Output:
	// true
	// postgres: no fence for "stock" was shown: ERROR: UPDATE on public.stock is refused: it is fenced by "stock" (SQLSTATE ZF004)
}
