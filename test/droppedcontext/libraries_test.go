package droppedcontext_test

import (
	"context"
	"crypto/rand"
	"errors"
	"log/slog"
	"testing"

	"github.com/Masterminds/squirrel"
	"github.com/beego/beego/v2/client/orm"
	gorm1 "github.com/jinzhu/gorm"
	gormmysql "gorm.io/driver/mysql"
	gormpostgres "gorm.io/driver/postgres"
	"gorm.io/gorm"
	"gorm.io/gorm/logger"

	"github.com/fenced-go/fenced/fencedstore"
)

// writesWithoutAContext returns ways to set the hash, none of which passes a context on.
func (s *service) writesWithoutAContext(t *testing.T) map[string]func(hash string) error {
	t.Helper()
	dialect := "postgres"
	dialector := gormpostgres.New(gormpostgres.Config{Conn: s.db})
	builder := squirrel.StatementBuilder.PlaceholderFormat(squirrel.Dollar)
	if s.pool == nil {
		dialect = "mysql"
		dialector = gormmysql.New(gormmysql.Config{Conn: s.db})
		builder = squirrel.StatementBuilder
	}
	g := must(gorm.Open(dialector, &gorm.Config{Logger: logger.Discard}))(t)
	g1 := must(gorm1.Open(dialect, s.db))(t).LogMode(false)
	beego := must(orm.NewOrmWithDB(dialect, rand.Text(), s.db))(t)
	cache := squirrel.NewStmtCache(s.db)
	t.Cleanup(func() { _ = cache.Clear() })
	return map[string]func(string) error{
		"database/sql": func(hash string) error {
			_, err := s.db.Exec("UPDATE users SET hash = '" + hash + "'") //nolint:noctx // the mistake under test
			return err
		},
		"GORM":   func(hash string) error { return g.Table("users").Where("id = 1").Update("hash", hash).Error },
		"GORM 1": func(hash string) error { return g1.Table("users").Where("id = 1").Update("hash", hash).Error },
		"Beego": func(hash string) error {
			_, err := beego.Raw("UPDATE users SET hash = ?", hash).Exec()
			return err
		},
		"squirrel": func(hash string) error {
			_, err := builder.Update("users").Set("hash", hash).RunWith(cache).Exec()
			return err
		},
	}
}

func (s *service) overtake(t *testing.T, f fencedstore.Fence) {
	t.Helper()
	want(t, s.store.Claim(t.Context(), fencedstore.Fence{Resource: f.Resource, ID: f.ID + 1, Holder: fencedstore.NewHolder()}), nil)
}

func TestLibraryWithoutAContextIsGuarded(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(t *testing.T, s *service) {
		t.Helper()
		s.protect(t, s.db)
		for library, setHash := range s.writesWithoutAContext(t) {
			want(t, s.locker.Do(t.Context(), "rehash", nil, func(_ context.Context, f fencedstore.Fence) error {
				want(t, setHash(library), nil)
				s.overtake(t, f)
				if err := setHash("stale"); !errors.Is(err, fencedstore.ErrStale) {
					t.Errorf("%s: got %v, want ErrStale", library, err)
				}
				return nil
			}), nil)
			s.wantHash(t, library)
		}
		s.wantNoWarning(t)
	})
}

// writerFunc is the destination of a log.
type writerFunc func() error

func (w writerFunc) Write(line []byte) (int, error) { return len(line), w() }

func TestSideWritesWhoseErrorsAreIgnoredAreStored(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(t *testing.T, s *service) {
		t.Helper()
		outer := t.Context()
		want(t, exec(outer, s.db, "CREATE TABLE note (id int)"), nil)
		note := func() error { return exec(outer, s.db, "INSERT INTO note VALUES (1)") }
		audit := slog.New(slog.NewTextHandler(writerFunc(note), nil))
		want(t, s.do(outer, "rehash", func(ctx context.Context) error {
			defer func() { _ = note() }()
			tx := must(s.db.BeginTx(ctx, nil))(t)
			defer func() { _ = tx.Rollback() }()
			must(tx.ExecContext(ctx, writeHash))(t)
			audit.InfoContext(ctx, "the rollback must keep this line")
			return nil
		}), nil)
		var notes int
		want(t, s.db.QueryRowContext(outer, "SELECT count(*) FROM note").Scan(&notes), nil)
		if notes != 2 {
			t.Errorf("got %d notes, want 2", notes)
		}
		s.wantHash(t, "old")
	})
}
