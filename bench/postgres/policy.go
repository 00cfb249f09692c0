package main

import (
	"context"
	"strconv"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// policyTables creates a copy of the account table, with a row-level security policy that checks
// the fence once per statement. On a stale fence the policy raises an error; returning false would
// only skip the rows silently.
//
// It also creates the role clerk for the benchmark to use, because superusers bypass policies.
const policyTables = `CREATE TABLE walled_account WITH (fillfactor = 50) AS SELECT id, balance FROM account;
	ALTER TABLE walled_account ADD PRIMARY KEY (id);
	CREATE FUNCTION wall() RETURNS boolean LANGUAGE plpgsql AS $$
	BEGIN
	  PERFORM bare_guard(current_setting('bench.resource'), current_setting('bench.fence')::bigint);
	  RETURN true;
	END $$;
	ALTER TABLE walled_account ENABLE ROW LEVEL SECURITY;
	CREATE POLICY wall ON walled_account USING ((SELECT wall()));
	CREATE ROLE clerk LOGIN;
	GRANT SELECT, UPDATE ON walled_account TO clerk;
	GRANT SELECT ON naive TO clerk;`

func clerks(ctx context.Context, config *pgxpool.Config) (*pgxpool.Pool, error) {
	config = config.Copy()
	config.ConnConfig.User, config.ConnConfig.Password = "clerk", ""
	return pgxpool.NewWithConfig(ctx, config)
}

func (b *bank) policy(ctx context.Context, worker int) error {
	f := b.fenceFor(worker)
	var batch pgx.Batch
	batch.Queue("SELECT set_config('bench.resource', $1, true), set_config('bench.fence', $2, true)", f.Resource, strconv.FormatInt(f.ID, 10))
	batch.Queue("UPDATE walled_account SET balance = balance + 1 WHERE id = $1", b.id(worker))
	return b.clerks.SendBatch(ctx, &batch).Close()
}
