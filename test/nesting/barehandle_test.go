package nesting_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"strings"
	"testing"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/mysql"
	"github.com/fenced-go/fenced/fencedstore/postgres"
)

var databaseSQLClients = []string{"mysql", "pgx", "postgres", "pg"}

type sqlStore interface {
	fencedstore.Claimer
	fencedstore.TxStore[*sql.Tx]
	WithTxOptions(opts sql.TxOptions) fencedstore.TxStore[*sql.Tx]
	Check(ctx context.Context) error
}

func (s *site) newSQLStore(t *testing.T, db *sql.DB) sqlStore {
	t.Helper()
	if s.isMySQL {
		return must(mysql.NewSQL(db, nil))(t)
	}
	return must(postgres.NewSQL(db, nil))(t)
}

// hiddenConnector hides the wrapper from sql.DB.Driver, as a tracer does.
type hiddenConnector struct {
	driver.Connector
	bare driver.Driver
}

func (c hiddenConnector) Driver() driver.Driver { return c.bare }

func TestStoreOnABareHandleIsRefused(t *testing.T) {
	t.Parallel()
	for _, client := range databaseSQLClients {
		t.Run(client, func(t *testing.T) {
			t.Parallel()
			s := newSite(t, client)
			store := s.newSQLStore(t, closeLater(t, must(sql.Open(client, s.url))(t)))
			job := func(context.Context, fencedstore.Fence) error { return errors.New("the job has run") }
			s.locker = must(fencedlock.New(s.redis, &fencedlock.Options{Stores: []fencedstore.Claimer{store}}))(t)
			closeLater(t, s.locker)
			results := map[string]error{
				"Do":    s.locker.Do(t.Context(), "r", nil, job),
				"Elect": s.locker.Elect(t.Context(), "r", nil, job),
				"Check": store.Check(t.Context()),
				"DoTx": fencedlock.DoTx(t.Context(), s.locker, store, []string{"r"}, nil, func(ctx context.Context, _ *sql.Tx) error {
					return job(ctx, fencedstore.Fence{})
				}),
			}
			for name, err := range results {
				if !errors.Is(err, fencedstore.ErrInvalidArgument) || !strings.Contains(err.Error(), "OpenSQL") {
					t.Errorf("%s: got %v, want an ErrInvalidArgument that names OpenSQL", name, err)
				}
			}
			// The lowest fence can claim only if the refused claims have left no mark.
			check(t, s.store.Claim(t.Context(), fencedstore.Fence{Resource: "r", ID: 1, Holder: fencedstore.NewHolder()}))
		})
	}
}

func TestFirstClaimFindsAHiddenWrapper(t *testing.T) {
	forEach(t, databaseSQLClients, func(t *testing.T, s *site) {
		t.Helper()
		opener, _ := s.db.Driver().(driver.DriverContext)
		db := closeLater(t, sql.OpenDB(hiddenConnector{must(opener.OpenConnector(s.url))(t), s.admin.Driver()}))
		db.SetMaxOpenConns(1)
		s.want(t, "a write", nil, func(id int64) error {
			return s.locker.Do(t.Context(), newName(), listing(s.newSQLStore(t, db)), func(ctx context.Context, _ fencedstore.Fence) error {
				return errorOf(db.ExecContext(ctx, insert(id)))
			})
		})
	})
}
