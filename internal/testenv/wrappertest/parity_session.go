package wrappertest

import (
	"context"
	"testing"

	"github.com/fenced-go/fenced/fencedstore"
	fencedpg "github.com/fenced-go/fenced/fencedstore/postgres"
)

// session runs steps on a handle with one connection. Outside a transaction, Commit and
// Rollback do nothing.
type session interface {
	run(ctx context.Context, s step, out *transcript)
	inTx() bool
	// disconnect ends the open transaction and closes the connection. The next step opens another.
	disconnect()
}

func newBareSession(t *testing.T, d Driver, url string) session {
	t.Helper()
	if d == Repo {
		pool := openPool(t, url)
		return &pgxSession{db: pool, pool: pool}
	}
	return newSQLSession(openSQL(t, d, url))
}

func newWrappedSession(t *testing.T, d Driver, url string) (session, fencedstore.Claimer) {
	t.Helper()
	if d == Repo {
		pool := openPool(t, url)
		store, err := fencedpg.New(pool, nil)
		check(t, err)
		return &pgxSession{db: store.RepoWith(&fencedpg.RepoOptions{AllowUnfenced: true}), pool: pool}, store
	}
	db, store := openWrapped(t, d, url, false)
	return newSQLSession(db), store
}
