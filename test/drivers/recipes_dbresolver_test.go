package drivers_test

import (
	"context"
	"database/sql"
	"errors"
	"testing"

	gormpg "gorm.io/driver/postgres"
	"gorm.io/gorm"
	"gorm.io/plugin/dbresolver"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/testenv"
)

// openGORMWithReplica is the set-up of dbresolver in docs/orms.md.
func openGORMWithReplica(db, replica *sql.DB) (*gorm.DB, error) {
	gormDB, err := gorm.Open(gormpg.New(gormpg.Config{Conn: db}))
	if err != nil {
		return nil, err
	}
	resolver := dbresolver.Register(dbresolver.Config{ // without Sources, writes go to db
		Replicas: []gorm.Dialector{gormpg.New(gormpg.Config{Conn: replica})},
	})
	return gormDB, gormDB.Use(resolver)
}

func TestResolverRefusesAStaleWriteIfEachSourceIsWrapped(t *testing.T) {
	t.Parallel()
	url := database(t)
	withSource := func(source gorm.Dialector) *gorm.DB {
		g := openGORM(t, openWrapped(t, "pgx", url), false)
		check(t, g.Use(dbresolver.Register(dbresolver.Config{Sources: []gorm.Dialector{source}})))
		return g
	}
	documented, err := openGORMWithReplica(openWrapped(t, "pgx", url), openWrapped(t, "pgx", url))
	check(t, err)
	store := newStore(t, openPool(t, url), nil)
	stale := fencedstore.NewContext(t.Context(), claimed(t, store, 5))
	current := fencedstore.NewContext(t.Context(), claimed(t, store, 6))

	for name, c := range map[string]struct {
		gormDB *gorm.DB
		want   error
	}{
		"no source":        {documented, fencedstore.ErrStale},
		"a wrapped source": {withSource(gormpg.New(gormpg.Config{Conn: openWrapped(t, "pgx", url)})), fencedstore.ErrStale},
		"a bare source":    {withSource(gormpg.New(gormpg.Config{Conn: openSQL(t, "pgx", url)})), nil},
	} {
		check(t, payGORM(c.gormDB.WithContext(current), 1))
		if err := payGORM(c.gormDB.WithContext(stale), 1); !errors.Is(err, c.want) {
			t.Errorf("%s: a stale holder got %v, want %v", name, err, c.want)
		}
	}
}

func TestResolverReadsFromTheReplicaOnlyOutsideALock(t *testing.T) {
	t.Parallel()
	primary := testenv.NewPrimary(t)
	url := primary.DirectURL("postgres")
	check(t, accounts.Prepare(url))
	locked := fencedstore.NewContext(t.Context(), claimed(t, newStore(t, openPool(t, url), nil), 5))
	standby := testenv.NewStandby(t, primary)
	gormDB, err := openGORMWithReplica(openWrapped(t, "pgx", url), openWrapped(t, "pgx", standby.DirectURL("postgres")))
	check(t, err)
	read := func(ctx context.Context, g *gorm.DB) error { return g.WithContext(ctx).First(&Account{}).Error }

	check(t, read(t.Context(), gormDB))
	check(t, read(locked, gormDB.Clauses(dbresolver.Write)))
	check(t, gormDB.WithContext(locked).Transaction(func(tx *gorm.DB) error { return read(locked, tx) }))
	if err := read(locked, gormDB); !errors.Is(err, postgres.ErrReadOnly) {
		t.Errorf("a holder's read without the clause got %v, want ErrReadOnly", err)
	}
}
