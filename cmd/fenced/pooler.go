package main

import (
	"context"
	"errors"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

const poolerRemedy = "pass --no-pgoptions to fenced run, and call fencedstore.enter with FENCED_FENCE in each transaction"

// probePGOptions says what goes wrong for a client that connects with PGOPTIONS, or returns "".
func (s *servers) probePGOptions(ctx context.Context) string {
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	config := s.pool.Config().ConnConfig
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
func (s *servers) warnOfPooler(ctx context.Context) {
	if !s.isBehindPooler(ctx) {
		return
	}
	if problem := s.probePGOptions(ctx); problem != "" {
		warnf("--postgres: %s; %s", problem, poolerRemedy)
	}
}

// isBehindPooler saves most runs a second connection. A pooler makes up the PID that it announces.
func (s *servers) isBehindPooler(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	conn, err := s.pool.Acquire(ctx)
	if err != nil {
		return false
	}
	defer conn.Release()
	var pid int64
	return conn.QueryRow(ctx, "select pg_backend_pid()").Scan(&pid) == nil && pid != int64(conn.Conn().PgConn().PID())
}
