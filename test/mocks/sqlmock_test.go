// Package mocks_test checks the example in docs/testing.md that uses fenced with sqlmock.
package mocks_test

import (
	"context"
	"database/sql"
	"testing"

	"github.com/DATA-DOG/go-sqlmock"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedlock/locktest"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/memstore"
)

func withdraw(ctx context.Context, locker *fencedlock.Locker, db *sql.DB, amount int) error {
	return locker.Do(ctx, "account/42", nil, func(ctx context.Context, _ fencedstore.Fence) error {
		_, err := db.ExecContext(ctx, "UPDATE account SET balance = balance - $1 WHERE id = 42", amount)
		return err
	})
}

func TestLockLeavesSQLMockExpectationsUnchanged(t *testing.T) {
	t.Parallel()
	db, mock, err := sqlmock.New()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = db.Close() })
	mock.ExpectExec("UPDATE account").WithArgs(30).WillReturnResult(sqlmock.NewResult(0, 1))

	server := locktest.Start(t)
	locker := server.Locker(t, &fencedlock.Options{Stores: []fencedstore.Claimer{memstore.New()}})

	if err := withdraw(t.Context(), locker, db, 30); err != nil { // your code, which calls locker.Do
		t.Fatal(err)
	}
	if err := mock.ExpectationsWereMet(); err != nil {
		t.Error(err)
	}
}

func debit(ctx context.Context, tx *sql.Tx, amount int) error {
	_, err := tx.ExecContext(ctx, "UPDATE account SET balance = balance - $1 WHERE id = 42", amount)
	return err
}

func TestFunctionOfDoTxTakesAMockedTransaction(t *testing.T) {
	t.Parallel()
	db, mock, err := sqlmock.New()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = db.Close() })

	mock.ExpectBegin()
	mock.ExpectExec("UPDATE account").WithArgs(30).WillReturnResult(sqlmock.NewResult(0, 1))
	tx, err := db.BeginTx(t.Context(), nil)
	if err != nil {
		t.Fatal(err)
	}
	if err := debit(t.Context(), tx, 30); err != nil { // your code, which DoTx calls
		t.Fatal(err)
	}
	if err := mock.ExpectationsWereMet(); err != nil {
		t.Error(err)
	}
}
