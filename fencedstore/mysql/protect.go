package mysql

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"slices"

	mysqldriver "github.com/go-sql-driver/mysql"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/sqldriver"
	"github.com/fenced-go/fenced/fencedstore/internal/storekit"
	"github.com/fenced-go/fenced/internal/shorten"
	"github.com/fenced-go/fenced/internal/triggers"
	"github.com/fenced-go/fenced/internal/unguarded"
)

// Protect assigns a whole table to a resource. Three triggers then refuse every INSERT, UPDATE and
// DELETE of a row, from any client, unless the resource's fence guards the transaction. On a DB
// from OpenSQL or NewConnector, a refused write returns [fencedstore.ErrNoFence]. Other clients get
// SQLSTATE ZF004. A refusal undoes only its statement, and the transaction stays open.
//
// table is a bare name, without quotes, in the database that db selects. The fence tables must be
// in the same database. db needs the TRIGGER and SELECT privileges, and with a binary log also
// SUPER or the setting log_bin_trust_function_creators. The triggers run as db's account, so do not
// drop that account. On MariaDB the account itself needs TRIGGER and SELECT, because a trigger runs
// without roles. `fenced triggers` prints the same statements, for an administrator or a migration
// tool.
//
// Protect replaces the triggers of an earlier call, even if a tool has renamed them. It leaves your
// own triggers alone. A protected table stays protected during the replacement, even if the call
// fails. Calls from several processes run one at a time.
//
// Each DDL statement waits up to 5 s for the open transactions on the table. New transactions queue
// behind the statement, and both sides can fail with a deadlock or error 1615. So call Protect in a
// migration, and not at each start.
//
// A bad argument is a [fencedstore.ErrInvalidArgument], and so is a table that was renamed while it
// was protected: first call [Unprotect] with the old name. A missing privilege is an [ErrRights].
// The server's errors include 1146 (no such table) and 1205 (still busy). After 1205, and after a
// [fencedstore.ErrUnknownOutcome], call Protect again.
//
// # Gaps
//
// These changes fire no trigger, and are not refused:
//
//   - TRUNCATE, and DDL such as DROP PARTITION
//   - the cascades of foreign keys
//   - writes after an online schema change has swapped the table for a copy without triggers
//
// The triggers do not compare fences. They only check that the connection holds a named lock
// (GET_LOCK) that each guard takes. So they stop mistakes, but not a client that takes the named
// lock by hand. These unguarded writes also get past the triggers:
//
//   - Under [ProtectBy], a write by a trigger or function whose CONTINUE HANDLER swallows the refusal.
//   - A write that follows ROLLBACK TO, if the savepoint is older than the guard. The rollback drops
//     the guard, but the named lock stays until the transaction ends.
func Protect(ctx context.Context, db *sql.DB, table, resource string) error {
	script, err := triggers.Protect(table, resource)
	if err != nil {
		return err
	}
	return alterTriggers(ctx, db, "protect", table, script)
}

// ProtectBy is like [Protect], but for a table whose rows belong to different resources. A row's
// resource is prefix followed by the row's value of column, as fmt.Sprint prints it. For example,
// the prefix "tenant/" and the value 42 give "tenant/42". In detail:
//   - Text must match exactly as stored, regardless of the collation.
//   - A BOOLEAN is 0 or 1.
//   - A row with NULL in the column cannot be written.
//   - An UPDATE needs guards for the row's resource before and after the change.
//
// The table must use InnoDB, and the column must have one of these types. Otherwise ProtectBy
// returns a [fencedstore.ErrInvalidArgument].
//   - an integer without ZEROFILL
//   - CHAR, VARCHAR, TEXT or ENUM, in any character set
//   - MariaDB's UUID
//
// An AUTO_INCREMENT column is unsuitable, because you must lock a row's resource before you insert
// the row.
//
// column is a bare name, without quotes. An unknown column fails with server error 1054. When you
// rename the column, call ProtectBy again: until then the server refuses every write.
func ProtectBy(ctx context.Context, db *sql.DB, table, column, prefix string) error {
	script, err := triggers.ProtectBy(table, column, prefix)
	if err != nil {
		return err
	}
	return alterTriggers(ctx, db, "protect", table, script)
}

// Unprotect undoes [Protect] and [ProtectBy], and returns the same kinds of error. table is the
// name under which the table was protected. If there is no such table, or it is not protected,
// nothing happens.
//
// Use an account with the TRIGGER privilege, because the server can hide triggers from other
// accounts. Without the privilege, Unprotect may overlook renamed triggers, or the triggers of a
// renamed table, and still return nil.
func Unprotect(ctx context.Context, db *sql.DB, table string) error {
	script, err := triggers.Unprotect(table)
	if err != nil {
		return err
	}
	return alterTriggers(ctx, db, "unprotect", table, script)
}

// alterTriggers runs script in a session of its own.
func alterTriggers(ctx context.Context, db *sql.DB, op, table string, script triggers.Script) error {
	if db == nil {
		return pkg.Invalid("db", "is nil")
	}
	if err := pkg.CheckContext(ctx); err != nil {
		return err
	}
	ctx = unguarded.NewContext(ctx)
	conn, err := db.Conn(ctx)
	if err == nil {
		defer discard(conn)
		// If a tracer panics in a query, Raw ends the session. After such a panic in
		// conn.QueryContext, closing conn would block forever.
		err = conn.Raw(func(raw any) error {
			inner, _ := raw.(driver.Conn) // Raw always passes a driver.Conn
			return runScript(ctx, sqldriver.Conn{Conn: inner}, op, table, script)
		})
	}
	if hasCode(err, codeTableDenied, codeColumnDenied, codeNeedsPrivilege, codeBinlogNeedsSuper) {
		const remedy = "grant the privilege to the account itself and not to a role, or have an administrator run the statements of `fenced triggers`"
		err = fmt.Errorf("%w: %s: %w", ErrRights, remedy, err)
	}
	if err != nil {
		return fmt.Errorf("mysql: %s %q: %w", op, shorten.Text(table), storekit.WithCause(ctx, err))
	}
	return nil
}

// discard ends the session, and with it its settings and named locks.
func discard(conn *sql.Conn) {
	_ = conn.Raw(func(any) error { return driver.ErrBadConn })
}

func runScript(ctx context.Context, conn sqldriver.Conn, op, table string, script triggers.Script) error {
	if err := conn.Run(ctx, "SET "+triggers.Settings); err != nil {
		return err
	}
	if err := acquireScriptLock(ctx, conn, table); err != nil {
		return err
	}
	obstacle, err := conn.QueryText(ctx, "SELECT "+script.Obstacle+" LIMIT 1")
	if err != nil {
		return err
	}
	if obstacle != "" {
		return pkg.Invalid("table", "is refused: "+obstacle)
	}
	if err := leaveRole(ctx, conn, script); err != nil {
		return err
	}
	if script.Probe != "" {
		if err := conn.Run(ctx, script.Probe); err != nil {
			return err
		}
	}
	drops, err := strayDrops(ctx, conn, table)
	if err != nil {
		return err
	}
	for _, statement := range slices.Concat(script.Statements, drops) {
		err := conn.Run(ctx, statement)
		if mayHaveCommitted(err) {
			return &fencedstore.UnknownOutcomeError{Op: op, Err: err}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// leaveRole deactivates the session's MariaDB role if the script may depend on the role's
// privileges.
//
// MariaDB runs triggers without roles, so a trigger that needs the role would break every write to
// the table. With the role off, the script fails before it can install that trigger.
func leaveRole(ctx context.Context, conn sqldriver.Conn, script triggers.Script) error {
	if script.DependsOnRole == "" {
		return nil
	}
	dependsOnRole, err := conn.QueryText(ctx, "SELECT "+script.DependsOnRole+" LIMIT 1")
	if err != nil {
		return err
	}
	if dependsOnRole == "0" {
		return nil
	}
	return conn.Run(ctx, "SET ROLE NONE")
}

// strayDrops finds our triggers on the table that have been renamed, and returns a DROP TRIGGER
// statement for each. Online schema change tools such as gh-ost rename triggers when they copy a
// table.
func strayDrops(ctx context.Context, conn sqldriver.Conn, table string) (statements []string, err error) {
	rows, err := conn.QueryAll(ctx, triggers.Strays(table)+allRows)
	if err != nil {
		return nil, err
	}
	for _, row := range rows {
		statements = append(statements, triggers.Drop(row[0]))
	}
	return statements, nil
}

// acquireScriptLock waits for a named lock that serializes changes to the table's triggers.
// Concurrent scripts could drop each other's triggers.
func acquireScriptLock(ctx context.Context, conn sqldriver.Conn, table string) error {
	query := "SELECT GET_LOCK(CONCAT('" + triggers.Prefix(table) + "', LEFT(SHA2(COALESCE(DATABASE(), '-'), 256), 32)), 1) <=> 1 LIMIT 1"
	for granted := false; !granted; {
		answer, err := conn.QueryText(ctx, query)
		if err != nil {
			return err
		}
		granted = answer == "1"
	}
	return nil
}

// asUnfencedError makes the error from a protected table's trigger match ErrNoFence. It leaves out
// ErrNoFence's message, which suggests writing without a guard. A protected table would refuse that
// too.
func asUnfencedError(err error) error {
	e, ok := errors.AsType[*mysqldriver.MySQLError](err)
	if !ok || string(e.SQLState[:]) != triggers.SQLState || errors.Is(err, fencedstore.ErrNoFence) {
		return err
	}
	return storekit.AlsoMatch(fmt.Errorf("mysql: no fence was shown: %w", err), fencedstore.ErrNoFence)
}
