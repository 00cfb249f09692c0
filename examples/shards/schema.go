package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
)

var (
	errRowSecurity   = errors.New("row-level security can hide rows from the mover; give its role BYPASSRLS")
	errUnlistedTable = errors.New("a table depends on the tenant's tables, but the mover's list lacks it")
)

// findRowSecurity returns those of the tables in $1 whose policies apply to the current role.
const findRowSecurity = `
	SELECT ARRAY(SELECT name FROM unnest($1::text[]) name WHERE row_security_active(quote_ident(name)))`

// findUnlisted returns the other tables that reference the tables in $1, or inherit from them.
// A partition counts as a part of its table.
const findUnlisted = `
	WITH listed AS (
		SELECT quote_ident(name)::regclass AS id FROM unnest($1::text[]) name
	), copied AS (
		SELECT id FROM listed
		UNION SELECT relid FROM listed, pg_partition_tree(id)
	), dependency AS (
		SELECT conrelid AS child, confrelid AS parent FROM pg_constraint WHERE contype = 'f'
		UNION SELECT inhrelid, inhparent FROM pg_inherits
	)
	SELECT ARRAY(
		SELECT DISTINCT child::regclass::text FROM dependency
		WHERE parent IN (SELECT id FROM copied) AND child NOT IN (SELECT id FROM copied)
		ORDER BY 1)`

// checkSchema refuses a shard on which the mover would miss rows, or delete rows that it does not copy.
func (s *shard) checkSchema(ctx context.Context) error {
	var secured, unlisted []string
	var batch pgx.Batch
	batch.Queue(findRowSecurity, append([]string{"placement"}, tables...)).QueryRow(scanInto(&secured))
	batch.Queue(findUnlisted, tables).QueryRow(scanInto(&unlisted))
	if err := s.db.SendBatch(ctx, &batch).Close(); err != nil {
		return fmt.Errorf("shard %s: %w", s.name, err)
	}
	if len(secured) > 0 {
		return fmt.Errorf("%w: %q on shard %s", errRowSecurity, secured, s.name)
	}
	if len(unlisted) > 0 {
		return fmt.Errorf("%w: %q on shard %s", errUnlistedTable, unlisted, s.name)
	}
	return nil
}
