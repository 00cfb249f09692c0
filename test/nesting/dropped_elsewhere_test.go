package nesting_test

import (
	"context"
	"database/sql"
	"errors"
	"strings"
	"testing"
	"time"

	mysqldriver "github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/mysql"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/testenv"
)

// These tests cover writes without the context on a handle that the lock's stores do not show.

func TestTransactionInAnotherDatabaseIsNotTakenForAnEndedOne(t *testing.T) {
	t.Parallel()
	s := newSite(t, "pgxpool")
	repo := s.pgx.RepoWith(&postgres.RepoOptions{AllowUnfenced: true})
	outer := t.Context()
	check(t, s.lock(outer, s.otherDatabase, func(context.Context, fencedstore.Fence) error {
		s.want(t, "a transaction that shows its connection", nil, func(id int64) error {
			return pgx.BeginTxFunc(outer, repo, pgx.TxOptions{}, func(tx pgx.Tx) error {
				return errors.Join(tx.Conn().Ping(outer), errorOf(tx.Exec(outer, insert(id))))
			})
		})
		return nil
	}))
}

func TestTransactionOnAnotherHandleIsEvictedAfterItsFirstWrite(t *testing.T) {
	forEach(t, []string{"mysql", "pgx", "pgxpool"}, func(t *testing.T, s *site) {
		t.Helper()
		outer := t.Context()
		id := lastID.Add(1)
		_ = s.lock(outer, s.otherPool, func(_ context.Context, f fencedstore.Fence) error {
			err := s.transactions[0].run(outer, f, sql.LevelRepeatableRead, func(_ context.Context, tx openTx) error {
				check(t, tx.exec(outer, insert(id)))
				// The holder pauses here. Its successor needs the same row.
				s.flushLocks(t)
				check(t, s.locker.Do(fencedstore.WithoutFences(outer), f.Resource, listing(s.otherPool), func(ctx context.Context, _ fencedstore.Fence) error {
					ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
					defer cancel()
					return s.execLeniently(ctx, insert(id))
				}))
				return nil
			})
			if err == nil {
				t.Error("the evicted transaction has committed")
			}
			return nil
		})
	})
}

func TestProtectedTableOfMySQLAcceptsATransactionOnAnotherHandle(t *testing.T) {
	t.Parallel()
	s := newSite(t, "mysql")
	name := newName()
	check(t, mysql.Protect(t.Context(), s.db, "entry", name))
	s.want(t, "a transaction", nil, func(id int64) error {
		return s.locker.Do(t.Context(), name, listing(s.otherPool), func(_ context.Context, f fencedstore.Fence) error {
			return s.transactions[0].at(sql.LevelRepeatableRead).write(t.Context(), f, id)
		})
	})
}

// openWithoutRights makes s write through an account that may only write entries. It returns the
// error of a guard in that account.
func (s *site) openWithoutRights(t *testing.T) (errRights error) {
	t.Helper()
	if s.isMySQL {
		database := must(mysqldriver.ParseDSN(s.url))(t).DBName
		dsn := testenv.SharedMySQL(t).NewAccount(t, database, "INSERT ON entry")
		s.db = closeLater(t, must(mysql.OpenSQL("mysql", dsn, nil))(t))
		s.transactions = []transaction{sqlBeginTx(s.db)}
		return mysql.ErrRights
	}
	_, login := s.newRole(t, "")
	if s.pgx != nil {
		s.usePgx(t, openPool(t, login))
	} else {
		s.useSQL(t, must(postgres.OpenSQL("pgx", login, nil))(t))
	}
	return postgres.ErrRights
}

// Such an account cannot tell whether the lock has claimed in its database.
func TestDroppedWriteWithoutTheRightToGuardNamesTheRemedy(t *testing.T) {
	forEach(t, []string{"mysql", "pgx", "pgxpool"}, func(t *testing.T, s *site) {
		t.Helper()
		errRights := s.openWithoutRights(t)
		check(t, s.lock(t.Context(), s.otherPool, func(_ context.Context, f fencedstore.Fence) error {
			overtake(t, s.otherPool, f)
			for _, c := range s.lenientCalls(t) {
				s.want(t, c.name, errRights, func(id int64) error {
					err := c.write(t.Context(), f, id)
					if err != nil && !strings.Contains(err.Error(), "WithoutFences") {
						t.Errorf("%s: got %v, want the remedy", c.name, err)
					}
					return err
				})
			}
			return nil
		}))
	})
}
