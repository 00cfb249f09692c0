package pgxconn

import (
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
)

// This file hides the difference between pgx's two configuration APIs. ParseConfig fills in every
// field of a config. The newer constructors pgxpool.New2 and pgx.Connect2 leave most fields empty,
// and keep the settings in New2Options or Connect2Options.

// OpenSpare returns a pool of one connection with the settings of pool. It does not connect.
func OpenSpare(pool *pgxpool.Pool) (*pgxpool.Pool, error) {
	config := pool.Config() // a copy
	if opts := config.New2Options; opts != nil {
		opts.MaxConns = 1
		opts.MinConns = new(int32(0))
		opts.MinIdleConns = new(int32(0))
		return pgxpool.New2(context.Background(), config.ConnString(), *opts)
	}
	config.MaxConns = 1
	config.MinConns = 0
	config.MinIdleConns = 0
	return pgxpool.NewWithConfig(context.Background(), config)
}

// ConnectLike opens a connection with the settings of conn.
func ConnectLike(ctx context.Context, conn *pgx.Conn) (*pgx.Conn, error) {
	config := conn.Config() // a copy
	if opts := config.Connect2Options; opts != nil {
		return pgx.Connect2(ctx, config.ConnString(), *opts)
	}
	return pgx.ConnectConfig(ctx, config)
}

// NeverPrepares reports whether db is a pool whose exec mode uses no prepared statements, even in
// batches. Cache the result: the call may parse the connection string, which reads files such as
// TLS certificates.
func NeverPrepares(db DB) bool {
	pool, ok := db.(*pgxpool.Pool)
	if !ok {
		return false
	}
	mode := execMode(pool.Config().ConnConfig)
	return mode == pgx.QueryExecModeExec || mode == pgx.QueryExecModeSimpleProtocol
}

// execMode returns the mode that a pool's connections will have, or 0 if that is unknown.
func execMode(config *pgx.ConnConfig) pgx.QueryExecMode {
	opts := config.Connect2Options
	if opts == nil {
		return config.DefaultQueryExecMode
	}
	if opts.DefaultQueryExecMode != nil {
		return *opts.DefaultQueryExecMode
	}
	parsed, err := pgx.ParseConfig(config.ConnString())
	if err != nil {
		return 0
	}
	return parsed.DefaultQueryExecMode
}

// hasDefaultContextWatcher reports whether conn handles a canceled context in pgx's default way, by
// failing the call. Other handlers may send a cancel request instead, after which a commit can
// succeed without having been replicated.
func hasDefaultContextWatcher(conn *pgx.Conn) bool {
	config := conn.Config()
	buildHandler := config.BuildContextWatcherHandler
	if opts := config.Connect2Options; opts != nil {
		buildHandler = opts.BuildContextWatcherHandler
	}
	if buildHandler == nil {
		return true
	}
	_, isDefault := buildHandler(conn.PgConn()).(*pgconn.DeadlineContextWatcherHandler)
	return isDefault
}
