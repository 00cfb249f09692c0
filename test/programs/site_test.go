package programs_test

import (
	"database/sql"
	"database/sql/driver"
	"fmt"
	"strings"
	"testing"
	"time"

	mysqldriver "github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/lib/pq"
	"github.com/redis/go-redis/v9"
	"github.com/uptrace/bun/driver/pgdriver"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/mysql"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/internal/testenv/testdb"
	migrations "github.com/fenced-go/fenced/migrations/mysql"
)

// client names the driver under test: a postgres.Repo, or a database/sql driver.
type client struct {
	name, params    string
	joinsStatements bool
}

var clients = []client{
	{"repo", "", true},
	{"repo-simple", "&default_query_exec_mode=simple_protocol", true},
	{"pgx", "", true},
	{"pq", "", true},
	{"pgdriver", "", false}, // pgdriver cannot read multiple result sets
	{"mysql", "", false},
	{"mysql-multi", "?multiStatements=true&interpolateParams=true", true},
}

func (c client) isMySQL() bool { return strings.HasPrefix(c.name, "mysql") }
func (c client) isRepo() bool  { return strings.HasPrefix(c.name, "repo") }

// site is a test database with a bare and a wrapped handle. It runs one program at a time.
type site struct {
	client
	dialect
	bare, wrapped handle
	admin         *sql.DB
	network       network
	runs          int64
	cleanSession  string

	store      fencedstore.Claimer // uses the wrapped handle
	otherStore fencedstore.Claimer // uses another pool, and evicts without delay
}

type dialect struct {
	placeholder string
	// session is a query for the session state that could leak to a connection's next user.
	session string
	// waitingClaims is a query that returns a row if a claim is blocked.
	waitingClaims string
}

// claimTimeout makes a blocked claim give up and retry. That breaks a deadlock: the claim waits for
// one connection of a program, and blocks another.
const claimTimeout = 200 * time.Millisecond

func newSite(t *testing.T, c client) *site {
	t.Helper()
	s := &site{client: c}
	if c.isMySQL() {
		s.openMySQL(t)
	} else {
		s.openPostgres(t)
	}
	s.cleanSession = s.ask(s.session)[0]
	return s
}

// newLocker returns the Locker for the steps that call DoTx.
func newLocker(t *testing.T) *fencedlock.Locker {
	t.Helper()
	rdb := closeLater(t, redis.NewClient(&redis.Options{Addr: testenv.NewRedis(t).DirectAddr()}))
	return closeLater(t, must(fencedlock.New(rdb, &fencedlock.Options{TTL: time.Hour})))
}

func (s *site) openMySQL(t *testing.T) {
	t.Helper()
	s.dialect = dialect{
		placeholder:   "?",
		session:       "select concat_ws(',', @@in_transaction, @@autocommit, @@wait_timeout, @@tx_isolation, @@tx_read_only, release_all_locks())",
		waitingClaims: "select 1 from information_schema.global_status where variable_name = 'innodb_row_lock_current_waits' and variable_value > 0",
	}
	server := testenv.NewMySQL(t, "--innodb-rollback-on-timeout")
	if !server.IsMariaDB(t) {
		testenv.Missing(t, "mysql", "the programs use MariaDB's SQL")
	}
	name := server.NewDatabase(t)
	server.Do(t, name, migrations.UpSQL()+mysqlSchema)
	dsn := server.DirectDSN(name)
	s.admin = closeLater(t, must(sql.Open("mysql", dsn+"?innodb_lock_wait_timeout=0&interpolateParams=true")))
	must(0, mysql.ProtectBy(t.Context(), s.admin, "protected", "owner", "lock/"))
	must(must(s.admin.BeginTx(t.Context(), nil)).ExecContext(t.Context(), "select id from locked for update"))
	other := closeLater(t, must(mysql.OpenSQL("mysql", dsn, nil)))
	s.otherStore = must(mysql.NewSQL(other, &mysql.Options{LockTimeout: claimTimeout, EvictAfter: time.Millisecond}))

	config := must(mysqldriver.ParseDSN(dsn + s.params))
	config.DialFunc = s.network.DialContext
	connector := must(mysqldriver.NewConnector(config))
	db := closeLater(t, sql.OpenDB(must(mysql.NewConnector(connector, nil))))
	s.bare = &sqlHandle{client: s.client, db: closeLater(t, sql.OpenDB(connector))}
	store := must(mysql.NewSQL(db, nil))
	s.wrapped = &sqlHandle{client: s.client, db: db, store: store, locker: newLocker(t)}
	s.store = store
}

func (s *site) openPostgres(t *testing.T) {
	t.Helper()
	s.dialect = dialect{
		placeholder: "$1",
		// The setting programs.open lasts for one transaction. If this query sees it from an
		// earlier query, the connection has leaked a transaction.
		session: `select concat(current_setting('programs.open', true), set_config('programs.open', 'open,', true), current_setting('fencedstore.shown', true),
			current_setting('transaction_isolation'), current_setting('transaction_read_only'), current_setting('role'),
			current_setting('idle_in_transaction_session_timeout'), current_setting('lock_timeout'), current_setting('work_mem'))`,
		waitingClaims: "select 1 from pg_locks l join pg_database d on d.oid = l.database where not granted and datname = current_database()",
	}
	server := testenv.SharedPostgres(t)
	name := testdb.New(t, server)
	server.Do(t, name, postgresSchema)
	url := server.DirectURL(name)
	s.admin = closeLater(t, must(sql.Open("pgx", url)))
	other := closeLater(t, must(postgres.OpenSQL("pgx", url, nil)))
	s.otherStore = must(postgres.NewSQL(other, &postgres.Options{LockTimeout: claimTimeout, EvictAfter: time.Millisecond}))
	locker := newLocker(t)

	config := must(pgxpool.ParseConfig(url + "&pool_max_conns=20" + s.params))
	config.ConnConfig.DialFunc = s.network.DialContext
	var connector driver.Connector
	switch s.name {
	case "pgx":
		connector = stdlib.GetConnector(*config.ConnConfig)
	case "pq":
		libpq := must(pq.NewConnector(url))
		libpq.Dialer(&s.network)
		connector = libpq
	case "pgdriver":
		connector = pgdriver.NewConnector(pgdriver.WithDSN(url), pgdriver.WithTimeout(patience), func(c *pgdriver.Config) { c.Dialer = s.network.DialContext })
	default:
		bare := must(pgxpool.NewWithConfig(t.Context(), config))
		pool := must(pgxpool.NewWithConfig(t.Context(), config))
		t.Cleanup(bare.Reset) // Close would wait for a connection that has leaked
		t.Cleanup(pool.Reset)
		store := must(postgres.New(pool, nil))
		s.bare = &pgxHandle{pool: bare, db: bare}
		s.wrapped = &pgxHandle{pool: pool, db: store.RepoWith(&postgres.RepoOptions{AllowUnfenced: true}), store: store, locker: locker}
		s.store = store
		return
	}
	db := closeLater(t, sql.OpenDB(must(postgres.NewConnector(connector, nil))))
	store := must(postgres.NewSQL(db, nil))
	s.bare = &sqlHandle{client: s.client, db: closeLater(t, sql.OpenDB(connector))}
	s.wrapped = &sqlHandle{client: s.client, db: db, store: store, locker: locker}
	s.store = store
}

func (s *site) ask(query string, args ...any) []string {
	r := sqlRows(s.admin.QueryContext(background, query, args...))
	return must(r.values, r.err)
}

// dirt describes any session state that a program has left on pooled connections, or returns "".
func (s *site) dirt(h handle) string {
	for h.inUse() > 0 { // a leaked connection makes the run time out
		<-time.After(time.Millisecond)
	}
	for _, r := range h.askIdle(s.session) {
		// Ignore client errors: a driver may keep a dead connection until its next use.
		if class(r.err) != clientError && (r.err != nil || r.values[0] != s.cleanSession) {
			h.reconnect()
			return fmt.Sprint(r.values, r.err)
		}
	}
	return ""
}

func closeLater[T interface{ Close() error }](t *testing.T, c T) T {
	t.Helper()
	t.Cleanup(func() { _ = c.Close() })
	return c
}
