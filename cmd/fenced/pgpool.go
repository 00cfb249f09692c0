package main

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/fenced-go/fenced/fencedlock"
)

const (
	// balancingSessions is how many connections we open to see whether pgpool sends reads to a
	// standby. pgpool picks a server for each connection at random.
	balancingSessions = 40
	balancingTimeout  = 10 * time.Second
)

// checkBalancing warns if pgpool sends reads to a standby. A holder can then read an old row, and
// its guarded write loses an update.
func (r *report) checkBalancing(ctx context.Context, pool *pgxpool.Pool) {
	// pgpool answers this command itself. Postgres logs it as a syntax error.
	const showMode = "PGPOOL SHOW load_balance_mode /* fenced check: harmless without pgpool */"
	var mode string
	err := pool.QueryRow(ctx, showMode, pgx.QueryExecModeSimpleProtocol).Scan(&mode)
	if err != nil || mode != "on" {
		return
	}
	if readsStayOnPrimary(ctx, pool) {
		r.add(inPostgres, fencedlock.Notice, "balancing", "pgpool balances reads, but has sent all those of this address to the primary",
			"make sure that pgpool does the same for every service that takes locks")
		return
	}
	r.add(inPostgres, fencedlock.Warning, "balancing", "pgpool sends reads to a standby, so a holder can read old rows and lose an update",
		"put application_name=APP into the services' address, and set app_name_redirect_preference_list = 'APP:primary'; or set load_balance_mode = off")
}

// readsStayOnPrimary reports whether reads on many new connections all reach the primary. It
// returns false on error. It avoids pg_is_in_recovery, which pgpool routes like a write.
func readsStayOnPrimary(ctx context.Context, pool *pgxpool.Pool) bool {
	ctx, cancel := context.WithTimeout(ctx, balancingTimeout)
	defer cancel()
	for range balancingSessions {
		pool.Reset()
		var onStandby bool
		err := pool.QueryRow(ctx, "select current_setting('in_hot_standby') = 'on'").Scan(&onStandby)
		if err != nil || onStandby {
			return false
		}
	}
	return true
}
