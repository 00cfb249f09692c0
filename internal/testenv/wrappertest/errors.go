package wrappertest

import (
	"context"
	"errors"
	"reflect"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/fenced-go/fenced/fencedstore"
	fencedpg "github.com/fenced-go/fenced/fencedstore/postgres"
)

// sqlState returns the code of the server's error in err, or "".
func sqlState(err error) string {
	var coded interface{ SQLState() string }
	if errors.As(err, &coded) {
		return coded.SQLState()
	}
	var fields interface{ Field(k byte) string } // pgdriver
	if errors.As(err, &fields) {
		return fields.Field('C')
	}
	return ""
}

// wantDriverError fails the test unless got has the type of bare, and both have the SQLSTATE.
func (w Client) wantDriverError(what string, got, bare error, state string) {
	w.T.Helper()
	if reflect.TypeOf(got) != reflect.TypeOf(bare) || sqlState(got) != state || sqlState(bare) != state {
		w.T.Errorf("%s: got %T (%v), want %s as %T (%v)", what, got, got, state, bare, bare)
	}
}

// waysToSend returns the calls that send a statement which returns no row.
func (h Handle) waysToSend(ctx context.Context, statement string) map[string]func() error {
	ways := map[string]func() error{
		"exec":           func() error { return h.Exec(ctx, statement) },
		"two statements": func() error { return h.Exec(ctx, "SELECT 1; "+statement) },
		"row":            func() error { return h.Scan(ctx, statement+" RETURNING id", new(int64)) },
		"rows":           func() error { return h.each(ctx, statement+" RETURNING id", func(int64) error { return nil }) },
		"transaction":    func() error { return h.InTx(ctx, func(tx Handle) error { return tx.Exec(ctx, statement) }) },
	}
	if h.batch != nil {
		ways["batch"] = func() error { return h.batch(ctx, "SELECT 1", statement) }
	}
	return ways
}

func statementErrorsAreTheDriversOwn(w Client) {
	ctx, _ := w.lock(w.T.Context(), "r", 1)
	bare := w.Bare()
	for statement, state := range map[string]string{
		"INSERT INTO account VALUES (7, 0)":                 "23505",
		"INSERT INTO entry (account, amount) VALUES (0, 0)": "23503",
		"UPDATE missing SET id = 1":                         "42P01",
	} {
		want := bare.waysToSend(ctx, statement)
		for name, send := range w.waysToSend(ctx, statement) {
			w.wantDriverError(name, send(), want[name](), state)
		}
	}
}

func unfencedWriteToAProtectedTableIsErrNoFence(w Client) {
	ctx := w.T.Context()
	check(w.T, w.Exec(ctx, "SELECT fencedstore.protect('account', 'r')"))
	ways := w.waysToSend(ctx, PayOne)
	if store, ok := w.Store.(*fencedpg.Store); ok {
		repo := store.RepoWith(&fencedpg.RepoOptions{AllowUnfenced: true})
		ways["copy"] = func() error {
			return errorOf(repo.CopyFrom(ctx, pgx.Identifier{"account"}, []string{"id", "balance"}, pgx.CopyFromRows([][]any{{8, 0}})))
		}
	} else {
		ways["prepared"] = func() error { return PayPrepared(ctx, w.DB) }
	}
	for name, send := range ways {
		if err := send(); !errors.Is(err, fencedstore.ErrNoFence) || sqlState(err) != "ZF004" {
			w.T.Errorf("%s: got %v, want ErrNoFence with the server's ZF004", name, err)
		}
	}
	w.WantBalance(100)
}

func refusalOfAReleasedLockSaysSo(w Client) {
	released, l := w.lock(w.T.Context(), w.T.Name(), 1)
	l.released.Store(true)
	lost, l := w.lock(w.T.Context(), w.T.Name(), 2)
	l.lost.Store(true)
	w.lock(w.T.Context(), w.T.Name(), 3)
	for name, send := range w.waysToSend(released, PayOne) {
		err := send()
		if !errors.Is(err, fencedstore.ErrStale) || !strings.Contains(err.Error(), "released") || !strings.Contains(err.Error(), "WithoutFences") {
			w.T.Errorf("%s: got %v, want an ErrStale that says released and names WithoutFences", name, err)
			continue
		}
		firstAdvice, _, _ := strings.Cut(err.Error(), "WithoutFences")
		if !strings.Contains(firstAdvice, "wait for") {
			w.T.Errorf("%s: got %v, want the advice to wait for the work first", name, err)
		}
	}
	if err := w.Exec(lost, PayOne); !errors.Is(err, fencedstore.ErrStale) || strings.Contains(err.Error(), "WithoutFences") {
		w.T.Errorf("lost: got %v, want an ErrStale that does not advise WithoutFences", err)
	}
	w.Want("WithoutFences", w.Exec(fencedstore.WithoutFences(released), PayOne), nil)
	w.WantBalance(99)
}
