package drivers_test

import (
	"context"
	"errors"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/fstest"

	"entgo.io/ent/dialect"
	entsql "entgo.io/ent/dialect/sql"
	"entgo.io/ent/dialect/sql/sqlgraph"
	"entgo.io/ent/schema/field"
	mysqldriver "github.com/go-sql-driver/mysql"
	golangmigrate "github.com/golang-migrate/migrate/v4"
	_ "github.com/golang-migrate/migrate/v4/database/mysql"
	"github.com/golang-migrate/migrate/v4/source/iofs"
	"github.com/pressly/goose/v3"
	"gorm.io/gorm"

	"github.com/fenced-go/fenced/fencedstore"
	fencedmysql "github.com/fenced-go/fenced/fencedstore/mysql"
	"github.com/fenced-go/fenced/test/drivers/ent"
	"github.com/fenced-go/fenced/test/drivers/ent/account"
)

// withdrawal takes 1 from account 7, and calls pause between its read and its write.
type withdrawal func(ctx context.Context, g *gorm.DB, pause func()) error

func withdrawWithoutContext(ctx context.Context, g *gorm.DB, pause func()) error {
	var a Account
	if err := g.WithContext(ctx).First(&a, 7).Error; err != nil {
		return err
	}
	pause()
	return g.Model(&a).Update("balance", a.Balance-1).Error
}

// withdrawOnAGoroutine drops the context where the wrapper cannot notice.
func withdrawOnAGoroutine(ctx context.Context, g *gorm.DB, pause func()) error {
	done := make(chan error)
	go func() { done <- withdrawWithoutContext(ctx, g, pause) }()
	return <-done
}

func withdrawWithContext(ctx context.Context, g *gorm.DB, pause func()) error {
	return withdrawWithoutContext(ctx, g.WithContext(ctx), pause)
}

// overtaken pauses a withdrawal after its read, while a successor takes the lock and withdraws too.
func (s *mysqlService) overtaken(g *gorm.DB, withdraw withdrawal) (late, successor error) {
	s.holding(s.t.Context(), "account/7", func(ctx context.Context) {
		late = withdraw(ctx, g, func() {
			s.takeOver("account/7")
			successor = s.rival.Do(s.t.Context(), "account/7", nil, func(ctx context.Context, _ fencedstore.Fence) error {
				return withdraw(ctx, g, func() {})
			})
		})
	})
	return late, successor
}

func TestProtectedTableOnMySQLFindsAWriteWithoutContext(t *testing.T) {
	t.Parallel()
	s := newMySQLService(t, "")
	g := openMySQLGORM(t, s.db, false)
	late, successor := s.overtaken(g, withdrawWithoutContext)
	s.want("the paused holder, in the lock's function", late, fencedstore.ErrStale)
	s.want("its successor", successor, nil)
	s.wantBalance(99)

	late, successor = s.overtaken(g, withdrawOnAGoroutine)
	check(t, errors.Join(late, successor))
	s.wantBalance(98) // without triggers, both withdrawals succeed, but one is lost

	check(t, fencedmysql.ProtectBy(t.Context(), s.db, "account", "id", "account/"))
	s.holding(t.Context(), "account/7", func(ctx context.Context) {
		s.want("its first use, without any pause", withdrawOnAGoroutine(ctx, g, func() {}), fencedstore.ErrNoFence)
	})
	s.wantBalance(98)

	const pauses = 10
	for range pauses {
		late, successor = s.overtaken(g, withdrawWithContext)
		s.want("the paused holder of the corrected service", late, fencedstore.ErrStale)
		check(t, successor)
	}
	s.wantBalance(98 - pauses)
}

// upsertWithEnt makes the call that ent generates for Create().OnConflict().Ignore().ID(ctx). The
// column balance serves as the unique key.
func upsertWithEnt(ctx context.Context, driver dialect.Driver, balance int64) (int64, error) {
	spec := sqlgraph.NewCreateSpec(account.Table, sqlgraph.NewFieldSpec(account.FieldID, field.TypeInt64))
	spec.SetField(account.FieldBalance, field.TypeInt64, balance)
	spec.OnConflict = []entsql.ConflictOption{entsql.ResolveWithIgnore()}
	err := sqlgraph.CreateNode(ctx, driver, spec)
	id, _ := spec.ID.Value.(int64)
	return id, err
}

func TestUpsertOfEntOnMySQLGetsItsIDFromAProtectedTable(t *testing.T) {
	t.Parallel()
	s := newMySQLService(t, "")
	s.admin("ALTER TABLE account MODIFY id BIGINT AUTO_INCREMENT, ADD UNIQUE (balance)")
	driver := entsql.OpenDB(dialect.MySQL, s.db)
	client := ent.NewClient(ent.Driver(driver))
	wantID := func(balance, want int64) {
		t.Helper()
		s.holding(t.Context(), "ledger", func(ctx context.Context) {
			if id, err := upsertWithEnt(ctx, driver, balance); err != nil || id != want {
				t.Errorf("upsert of %d: got the ID %d and %v, want %d", balance, id, err, want)
			}
			if id, err := client.Account.Query().Where(account.Balance(balance)).OnlyID(ctx); err != nil || id != want {
				t.Errorf("query of %d: got the ID %d and %v, want %d", balance, id, err, want)
			}
		})
	}
	wantID(200, 8)
	wantID(100, 7)
	check(t, fencedmysql.Protect(t.Context(), s.db, "account", "ledger"))
	wantID(100, 7)
	wantID(300, 11) // each upsert of an existing row has used up an ID
}

// errMySQLReprepare is how MySQL fails a prepared statement whose table keeps changing.
var errMySQLReprepare = &mysqldriver.MySQLError{Number: 1615}

func TestHoldersOnMySQLLoseNothingWhileTheirTableIsProtectedAgain(t *testing.T) {
	t.Parallel()
	s := newMySQLService(t, "")
	g := openMySQLGORM(t, s.db, true)
	var acknowledged atomic.Int64
	var workers sync.WaitGroup
	for range 3 {
		workers.Go(func() {
			for range 20 {
				err := s.locker.Do(t.Context(), "account/7", nil, func(ctx context.Context, _ fencedstore.Fence) error {
					return withdrawWithContext(ctx, g, func() {})
				})
				if err == nil {
					acknowledged.Add(1)
				} else {
					s.want("a holder", err, errMySQLReprepare)
				}
			}
		})
	}
	for range 3 {
		s.want("Protect", fencedmysql.Protect(t.Context(), s.db, "account", "account/7"), nil)
		s.want("ProtectBy", fencedmysql.ProtectBy(t.Context(), s.db, "account", "id", "account/"), nil)
	}
	workers.Wait()
	s.wantBalance(100 - int(acknowledged.Load()))
}

// mysqlMigrators has a function per migration tool, which applies one migration script.
var mysqlMigrators = map[string]func(t *testing.T, dsn, file string, script []byte){
	"goose": func(t *testing.T, dsn, file string, script []byte) {
		t.Helper()
		files := fstest.MapFS{file + ".sql": {Data: script}}
		p, err := goose.NewProvider(goose.DialectMySQL, openSQL(t, "mysql", dsn+"?parseTime=true"), files, goose.WithDisableVersioning(true))
		check(t, err)
		_, err = p.Up(t.Context())
		check(t, err)
	},
	"golang-migrate": func(t *testing.T, dsn, file string, script []byte) {
		t.Helper()
		source, err := iofs.New(fstest.MapFS{file + ".up.sql": {Data: script}}, ".")
		check(t, err)
		m, err := golangmigrate.NewWithSourceInstance("iofs", source, "mysql://"+dsn+"?x-migrations-table=version_"+file)
		check(t, err)
		defer func() { _, _ = m.Close() }()
		check(t, m.Up())
	},
}

func buildCommand(t *testing.T) string {
	t.Helper()
	fenced := filepath.Join(t.TempDir(), "fenced")
	if out, err := exec.CommandContext(t.Context(), "go", "build", "-C", "../..", "-o", fenced, "./cmd/fenced").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return fenced
}

func printTriggers(t *testing.T, fenced string, args ...string) []byte {
	t.Helper()
	command := exec.CommandContext(t.Context(), fenced, append([]string{"triggers"}, args...)...)
	command.Env = []string{}
	script, err := command.Output()
	check(t, err)
	return script
}

func TestGooseDownUnprotectsOrFailsOnMySQL(t *testing.T) {
	t.Parallel()
	fenced := buildCommand(t)
	s := newMySQLService(t, "")
	files := fstest.MapFS{
		"1_protect.sql":   {Data: printTriggers(t, fenced, "--for", "goose", "account", "account/", "--by", "id")},
		"2_unprotect.sql": {Data: printTriggers(t, fenced, "--for", "goose", "account", "--drop")},
	}
	p, err := goose.NewProvider(goose.DialectMySQL, openSQL(t, "mysql", s.server.DirectDSN(s.name)+"?parseTime=true"), files)
	check(t, err)
	write := func() error {
		_, err := s.db.ExecContext(t.Context(), "UPDATE account SET balance = balance - 1")
		return err
	}

	_, err = p.UpByOne(t.Context())
	check(t, err)
	s.want("after up", write(), fencedstore.ErrNoFence)
	_, err = p.Down(t.Context())
	check(t, err)
	s.want("after down", write(), nil)

	_, err = p.Up(t.Context())
	check(t, err)
	_, err = p.Down(t.Context())
	if refusal, ok := errors.AsType[*mysqldriver.MySQLError](err); !ok || !strings.Contains(refusal.Message, "fenced triggers") {
		t.Errorf("down of --drop: got %v, want an error that names fenced triggers", err)
	}
	if version, err := p.GetDBVersion(t.Context()); err != nil || version != 2 {
		t.Errorf("got the version %d and %v, want 2 while the table is open", version, err)
	}
}

func TestMigrationToolsRunTheTriggersOnMySQL(t *testing.T) {
	t.Parallel()
	fenced := buildCommand(t)
	for tool, apply := range mysqlMigrators {
		t.Run(tool, func(t *testing.T) {
			t.Parallel()
			s := newMySQLService(t, "")
			const table, pay = "a -- b; ${HOME} é", "UPDATE `a -- b; ${HOME} é` SET balance = balance - 1"
			s.admin("RENAME TABLE account TO `" + table + "`")
			migrate := func(file string, args ...string) {
				script := printTriggers(t, fenced, append([]string{"--for", tool, table}, args...)...)
				apply(t, s.server.DirectDSN(s.name), file, script)
			}
			write := func(ctx context.Context) error {
				_, err := s.db.ExecContext(ctx, pay)
				return err
			}

			migrate("1_protect", "ledger")
			migrate("2_protect_by", "account/", "--by", "id")
			s.want("without a fence", write(t.Context()), fencedstore.ErrNoFence)
			s.holding(t.Context(), "account/7", func(ctx context.Context) { s.want("the holder", write(ctx), nil) })
			migrate("3_unprotect", "--drop")
			s.want("on the open table", write(t.Context()), nil)
		})
	}
}
