package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/redis/go-redis/v9"
	"github.com/spf13/pflag"

	"github.com/fenced-go/fenced/cmd/fenced/internal/exitcode"
	"github.com/fenced-go/fenced/cmd/fenced/internal/explain"
	"github.com/fenced-go/fenced/cmd/fenced/internal/runlog"
	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/userinput"
)

const (
	connectTimeout = 5 * time.Second
	// readTimeout limits the database queries of read-only commands such as "fenced status", so
	// that they end within a minute if the database hangs.
	readTimeout  = 45 * time.Second
	closeTimeout = 2 * time.Second
)

var errNoAnswer = fmt.Errorf("the database has not answered all queries within %v; check its load, the network, a pooler, and whether a table is locked", readTimeout)

// withReadTimeout calls read, which must change nothing, and gives up after readTimeout.
func withReadTimeout(ctx context.Context, read func(context.Context) error) error {
	ctx, cancel := context.WithTimeoutCause(ctx, readTimeout, errNoAnswer)
	defer cancel()
	if err := read(ctx); err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	return nil
}

// servers has the global flags, and the connections made from them.
type servers struct {
	redis       redisFlags
	legacyAddrs []string
	postgresURL string
	mysqlURL    string
	lockOptions fencedlock.Options
	// repeated is the error for two different addresses of a database. If Set returned it, pflag would
	// quote the address.
	repeated error

	clients  []redis.UniversalClient
	locker   *fencedlock.Locker
	db       database // nil without --postgres or --mysql
	pool     *pgxpool.Pool
	postgres *postgres.Store // nil without --postgres
	closers  []io.Closer
}

func (s *servers) addFlags(flags *pflag.FlagSet) {
	s.lockOptions.TTL = fencedlock.DefaultTTL
	// Log nothing by default, because "fenced rehearse" provokes the Locker's warnings on purpose.
	s.lockOptions.Logger = slog.New(slog.DiscardHandler)
	flags.StringArrayVar(&s.redis.addrs, "redis", nil, "Redis `address`: host:port, or a redis:// or rediss:// URL; for Sentinel add ?master_name=NAME")
	flags.StringVar(&s.redis.ca, "redis-ca", "", "PEM `file` of the CA that signed Redis's certificate")
	flags.StringVar(&s.redis.cert, "redis-cert", "", "PEM `file` of the client certificate")
	flags.StringVar(&s.redis.key, "redis-key", "", "PEM `file` of the client key")
	flags.BoolVar(&s.redis.quorum, "quorum", false, "treat the --redis addresses as independent servers, of which a majority must grant each lock")
	flags.BoolVar(&s.lockOptions.NodesPersist, "quorum-persist", false, "let a restarted quorum server grant locks at once, and not only after the TTL plus 2 s; pass this only if every server has appendonly yes and appendfsync always")
	flags.IntVar(&s.lockOptions.Lossy, "quorum-lossy", 0, "how many quorum servers may restart empty without a fence being issued twice; with 1 or 2, a lock needs 4 of 5 servers; it must equal Options.Lossy in your services")
	flags.StringVar(&s.lockOptions.Prefix, "prefix", fencedlock.DefaultPrefix, "prefix of the Redis keys; it must equal Options.Prefix in your services")
	flags.Var((*userinput.Duration)(&s.lockOptions.TTL), "ttl", "time after which a lock expires if its holder stops renewing it")
	flags.Var(addressFlag{"postgres", &s.postgresURL, &s.repeated}, "postgres", "Postgres `address`: a URL, or key=value pairs")
	flags.Var(addressFlag{"mysql", &s.mysqlURL, &s.repeated}, "mysql", "MySQL or MariaDB `address`, in place of --postgres: a mysql:// URL, or a DSN of the Go driver")
}

// addressFlag is the address of a database. It notices a second address, because the command would
// otherwise skip the first database in silence.
type addressFlag struct {
	name     string
	address  *string
	repeated *error
}

// Set implements pflag.Value.
func (f addressFlag) Set(address string) error {
	if *f.address != "" && *f.address != address {
		*f.repeated = fmt.Errorf("--%s names two databases, but a command works on one: run it once for each", f.name)
	}
	*f.address = address
	return nil
}

func (f addressFlag) String() string { return *f.address }

// Type implements pflag.Value.
func (addressFlag) Type() string { return "string" }

// connect connects to Redis, and to the database if one was named.
func (s *servers) connect(ctx context.Context) error {
	if s.hasDatabase() {
		if err := s.connectDatabase(ctx); err != nil {
			return err
		}
		s.lockOptions.Stores = []fencedstore.Claimer{s.db.claimer()}
	} else {
		s.warnOfUnreadDatabase()
	}
	return s.connectRedis(ctx)
}

// connectAndRead connects to the servers and calls read. read must cope with a nil s.db.
func (s *servers) connectAndRead(ctx context.Context, read func() error) error {
	if err := s.connectRedis(ctx); err != nil {
		return err
	}
	if !s.hasDatabase() {
		s.warnOfUnreadDatabase()
		return read()
	}
	err := s.connectDatabase(ctx)
	if err == nil {
		_, err = s.readMarks(ctx, "probe") // any name shows whether marks can be read
	}
	if err == nil {
		return read()
	}
	// The database is unusable. Still show the locks in Redis, but exit with 1.
	warnf("marks are not shown: %s", describe(err))
	s.db = nil
	return &exitcode.Error{Code: exitcode.Failure, Err: read()}
}

func (s *servers) readMarks(ctx context.Context, names ...string) (marks []markView, err error) {
	err = withReadTimeout(ctx, func(ctx context.Context) error {
		marks, err = s.db.inspect(ctx, names...)
		return err
	})
	return marks, err
}

func (s *servers) connectRedis(ctx context.Context) (err error) {
	if s.clients, err = s.open(ctx, s.redis, "--redis"); err != nil {
		return err
	}
	if legacy := s.lockOptions.Legacy; legacy != nil {
		if legacy.Servers, err = s.openLegacy(ctx); err != nil {
			return err
		}
	}
	if s.redis.quorum {
		s.locker, err = fencedlock.NewQuorum(s.clients, &s.lockOptions)
	} else {
		s.locker, err = fencedlock.New(s.clients[0], &s.lockOptions)
	}
	if err == nil {
		s.closers = append(s.closers, s.locker)
	}
	return err
}

func (s *servers) openLegacy(ctx context.Context) ([]redis.UniversalClient, error) {
	if len(s.legacyAddrs) == 0 {
		return s.clients, nil
	}
	flags := s.redis
	flags.addrs = s.legacyAddrs
	flags.quorum = len(splitAddresses(s.legacyAddrs)) > 1
	return s.open(ctx, flags, "--legacy-redis")
}

func (s *servers) open(ctx context.Context, flags redisFlags, flagName string) ([]redis.UniversalClient, error) {
	clients, err := flags.open(ctx, flagName)
	for _, c := range clients {
		s.closers = append(s.closers, c)
	}
	return clients, err
}

// runs returns the history that "fenced run" has recorded for the named lock.
func (s *servers) runs(name string) runlog.Log {
	return runlog.New(s.clients, cmp.Or(s.lockOptions.Prefix, fencedlock.DefaultPrefix), name)
}

func (s *servers) close() {
	for _, c := range slices.Backward(s.closers) {
		_ = c.Close()
	}
	if s.pool != nil {
		closePool(s.pool)
	}
}

// database is the store of --postgres or --mysql.
type database interface {
	// String names the database and its server for an operator.
	String() string
	claimer() fencedstore.Claimer
	// verify returns nil if the database accepts writes under f.
	verify(ctx context.Context, f fencedstore.Fence) error
	// closeIdle closes the idle connections. Later calls connect again.
	closeIdle()
	inspect(ctx context.Context, names ...string) ([]markView, error)
	// evict returns the IDs of the sessions that it has ended.
	evict(ctx context.Context, name string) ([]int64, error)
	raise(ctx context.Context, id int64) (raised int64, err error)
	// forget deletes one batch of old marks, and reports whether more may remain. oneCounter is the
	// --one-counter flag.
	forget(ctx context.Context, age time.Duration, oneCounter bool) (deleted int64, more bool, err error)
	migrateUp(ctx context.Context) ([]migrationView, error)
	migrationStatus(ctx context.Context) ([]migrationView, error)
	// check adds its findings to r. An error means that it could not finish.
	check(ctx context.Context, r *report) error
}

// markView is a resource's mark in Postgres or MySQL, in the form that the commands print.
type markView struct {
	ID        int64         `json:"id"`
	ClaimedAt time.Time     `json:"claimed_at,omitzero"`
	Sessions  []sessionView `json:"sessions,omitempty"`
}

// sessionView is an open transaction that a claim would wait for.
type sessionView struct {
	PID   int64     `json:"pid,omitempty"` // 0 for a prepared transaction
	State string    `json:"state,omitempty"`
	Since time.Time `json:"since,omitzero"`
	// Postgres only.
	Application string `json:"application_name,omitempty"`
	Prepared    string `json:"prepared,omitempty"`
	// MySQL only.
	User string `json:"user,omitempty"`
	Host string `json:"host,omitempty"`
}

// The server names that "fenced check" prints with its database findings.
const (
	inPostgres = "Postgres"
	inMySQL    = "MySQL"
)

var errTwoDatabases = errors.New("both --postgres and --mysql are set, perhaps by their variables, and a call uses one database: " +
	"leave one out, as in FENCED_POSTGRES= fenced --mysql …")

func (s *servers) hasDatabase() bool { return s.postgresURL != "" || s.mysqlURL != "" }

func (s *servers) connectDatabase(ctx context.Context) error {
	switch {
	case !s.hasDatabase():
		s.warnOfUnreadDatabase()
		return errors.New(databaseFlagHint("the database"))
	case s.mysqlURL == "":
		return s.connectPostgres(ctx)
	case s.postgresURL == "":
		return s.connectMySQL(ctx)
	}
	return errTwoDatabases
}

// databaseFlagHint returns advice on which flags select a database. fenced never falls back to
// DATABASE_URL, which may belong to another application.
func databaseFlagHint(object string) string {
	if userinput.IsMySQL(os.Getenv("DATABASE_URL")) {
		return "name " + object + ` with --mysql or FENCED_MYSQL; DATABASE_URL is not read, so set FENCED_MYSQL="$DATABASE_URL"`
	}
	return "name " + object + " with --postgres or FENCED_POSTGRES, or with --mysql or FENCED_MYSQL"
}

func (r *report) checkDatabase(ctx context.Context, s *servers) {
	server := inPostgres
	if s.mysqlURL != "" {
		server = inMySQL
	}
	if !s.hasDatabase() {
		s.warnOfUnreadDatabase()
		r.add(server, fencedlock.Notice, "skipped", "no database was checked", databaseFlagHint("it"))
		return
	}
	err := s.connectDatabase(ctx)
	if err == nil {
		err = withReadTimeout(ctx, func(ctx context.Context) error { return s.db.check(ctx, r) })
	}
	if errors.Is(err, errNoAnswer) {
		r.add(server, fencedlock.Critical, "connection", err.Error(), "") // the error message includes the remedy
	} else if err != nil {
		r.add(server, fencedlock.Critical, "connection", explain.Text(err), checkConnection)
	}
}

func mapSlice[From, To any](values []From, fn func(From) To) []To {
	converted := make([]To, len(values))
	for i, value := range values {
		converted[i] = fn(value)
	}
	return converted
}
