package dotx_test

import (
	"context"
	"database/sql"
	"errors"
	"log/slog"
	"strings"
	"testing"

	mysqldriver "github.com/go-sql-driver/mysql"
	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/mysql"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/migrations/mysql/migrate"
)

// connect is the set-up of docs/mysql.md.
func connect(ctx context.Context, dsn string, rdb *redis.Client) (*sql.DB, *mysql.SQLStore, *fencedlock.Locker, error) {
	db, err := mysql.OpenSQL("mysql", dsn, nil) // was sql.Open
	if err != nil {
		return nil, nil, nil, err
	}
	if _, err := migrate.Up(ctx, db); err != nil { // creates fenced's own tables
		return nil, nil, nil, err
	}
	store, err := mysql.NewSQL(db, nil)
	if err != nil {
		return nil, nil, nil, err
	}
	if err := store.Check(ctx); err != nil { // names a missing grant, or a server that is not safe
		return nil, nil, nil, err
	}
	locker, err := fencedlock.New(rdb, &fencedlock.Options{Stores: []fencedstore.Claimer{store}, Logger: slog.Default()})
	return db, store, locker, err
}

func TestMySQLSetUpOfTheManualCommitsAllOrNothing(t *testing.T) {
	t.Parallel()
	server := testenv.SharedMySQL(t)
	s := site{dialect: onMySQL, redis: testenv.NewRedis(t), mysql: server, database: server.NewDatabase(t)}
	s.query(t, "CREATE TABLE payment (amount int, CONSTRAINT low CHECK (amount < 50))")
	rdb := redis.NewClient(&redis.Options{Addr: s.redis.DirectAddr()})
	db, store, locker, err := connect(t.Context(), s.url(), rdb)
	must(t, err)
	defer func() { must(t, errors.Join(locker.Close(), rdb.Close(), db.Close())) }()
	payTwice := func(first, second int) error {
		return fencedlock.DoTx(t.Context(), locker, store, []string{"account/7"}, nil, func(ctx context.Context, tx *sql.Tx) error {
			_, err := tx.ExecContext(ctx, "INSERT INTO payment VALUES (?)", first)
			must(t, err)
			_, err = tx.ExecContext(ctx, "INSERT INTO payment VALUES (?)", second)
			return err
		})
	}
	must(t, payTwice(1, 2))
	err = payTwice(4, 50)
	if refusal, ok := errors.AsType[*mysqldriver.MySQLError](err); !ok || !strings.Contains(refusal.Message, "low") {
		t.Errorf("got %v, want that the second write breaks the constraint low", err)
	}
	if got := s.query(t, "SELECT SUM(amount) FROM payment"); got != "3" {
		t.Errorf("got payments of %s, want 3", got)
	}
}
