package runner

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
)

const probeTimeout = 5 * time.Second

// PoolerRemedy solves the problems that [ProbePGOptions] finds.
const PoolerRemedy = "pass --no-pgoptions to fenced run, and call fencedstore.enter with FENCED_FENCE in each transaction"

// ProbePGOptions says what goes wrong for a client that connects with PGOPTIONS, or returns "".
func ProbePGOptions(ctx context.Context, pool *pgxpool.Pool) string {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	config := pool.Config().ConnConfig
	config.RuntimeParams["options"] += " -c fencedstore.probe=on"
	conn, err := pgx.ConnectConfig(ctx, config)
	if pgErr, ok := errors.AsType[*pgconn.PgError](err); ok && strings.Contains(pgErr.Message, "options") {
		return "a pooler refuses PGOPTIONS, so psql cannot connect through it under fenced run"
	}
	if err != nil {
		return ""
	}
	defer func() { _ = conn.Close(ctx) }()
	var dropped bool
	if conn.QueryRow(ctx, "select current_setting('fencedstore.probe', true) is distinct from 'on'").Scan(&dropped) == nil && dropped {
		return "a pooler drops PGOPTIONS, so protected tables refuse the writes of psql under fenced run"
	}
	return ""
}

// warnOfPooler only warns, because the command may use another address, or no libpq.
func (r *runner) warnOfPooler(ctx context.Context) {
	if !isBehindPooler(ctx, r.Pool) {
		return
	}
	if problem := ProbePGOptions(ctx, r.Pool); problem != "" {
		r.Warnf("--postgres: %s; %s", problem, PoolerRemedy)
	}
}

// isBehindPooler saves most runs a second connection. A pooler makes up the PID that it announces.
func isBehindPooler(ctx context.Context, pool *pgxpool.Pool) bool {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	conn, err := pool.Acquire(ctx)
	if err != nil {
		return false
	}
	defer conn.Release()
	var pid int64
	return conn.QueryRow(ctx, "select pg_backend_pid()").Scan(&pid) == nil && pid != int64(conn.Conn().PgConn().PID())
}
