package postgres

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
)

// schemaVersion is the oldest schema that this code works with: the number of a
// migration. Newer ones stay compatible.
const schemaVersion = 4

// What [Store.Check] can find; the other methods return them as well. Facts:
// *SchemaError and *RightsError.
var (
	// ErrSchema says that the schema is missing or older than this code.
	ErrSchema = errors.New("postgres: schema missing or too old")
	// ErrRights says that the role lacks a right. Only Check, CheckEviction and Evict return
	// the facts, and only if a GRANT would help.
	ErrRights = errors.New("postgres: rights missing")
	// ErrReadOnly says that the session cannot write: the server is a standby,
	// or default_transaction_read_only is on. Nothing was done, and a pool reconnects.
	ErrReadOnly = errors.New("postgres: the session is read-only")
)

// SchemaError is an [ErrSchema].
type SchemaError struct {
	// Have is the schema's version, 0 when there is none or it is not known, and Want
	// the oldest that will do.
	Have, Want int

	absent bool // the database is known to have no schema fencedstore
}

func (e *SchemaError) Error() string {
	is := fmt.Sprintf("has version %d, older than %d", e.Have, e.Want)
	switch {
	case e.absent:
		is = "is not installed"
	case e.Have == 0:
		is = "is missing or too old"
	}
	return "postgres: schema fencedstore " + is + ": run migrate.Up or `fenced migrate up`"
}

// Is makes errors.Is(e, ErrSchema) true.
func (e *SchemaError) Is(target error) bool { return target == ErrSchema }

// RightsError is an [ErrRights].
type RightsError struct {
	// Role is who is connected, quoted as SQL wants it.
	Role string
	// Missing are the rights to grant, such as "USAGE ON SCHEMA fencedstore".
	Missing []string
}

func (e *RightsError) Error() string {
	var b strings.Builder
	b.WriteString("postgres: rights missing: run")
	for _, right := range e.Missing {
		fmt.Fprintf(&b, " GRANT %s TO %s;", right, e.Role)
	}
	return b.String()
}

// Is makes errors.Is(e, ErrRights) true.
func (e *RightsError) Is(target error) bool { return target == ErrRights }

// needed are the functions that Check, claims and guards call. The others, such as evict,
// are not for every role.
var needed = []string{"version", "claim", "guard", "guard_many", "holders"}

// checkSQL reads the catalogue, which needs no rights. It calls nothing of the
// schema, which may not be there.
const checkSQL = `
select format('%I', current_user),
       current_setting('transaction_read_only') = 'on',
       n.oid is not null,
       coalesce(has_schema_privilege(n.oid, 'usage'), false),
       array_to_string(array(select proname from pg_proc where pronamespace = n.oid), chr(10)),
       array_to_string(array(select proname from pg_proc where pronamespace = n.oid and has_function_privilege(oid, 'execute')), chr(10))
  from (select to_regnamespace('fencedstore')::oid) n(oid)`

type catalogue struct {
	role                    string
	readOnly, schema, usage bool
	functions, executable   []string
}

// Check reports whether the database is ready: the schema is there and not older than
// this code ([ErrSchema]), the role has the rights it needs ([ErrRights]), and the
// session can write ([ErrReadOnly]). The error texts name the command to run. Check
// changes nothing; call it at start-up. The other methods report what is missing less
// clearly. What [Store.CheckEviction] finds goes to Options.Logger.
func (s *Store) Check(ctx context.Context) error {
	if err := check(ctx, pgxScan(s.db)); err != nil {
		return err
	}
	if s.opts.ClaimDB != nil {
		if err := check(ctx, pgxScan(s.opts.ClaimDB)); err != nil {
			return fmt.Errorf("in Options.ClaimDB: %w", err)
		}
	}
	s.opts.warnIfCannotEvict(ctx, s.CheckEviction)
	return nil
}

func check(ctx context.Context, scan scanFunc) error {
	if err := live(ctx); err != nil {
		return call{ctx, "check"}.failed(err)
	}
	var c catalogue
	if err := c.read(ctx, scan); err != nil {
		return fmt.Errorf("postgres: check: %w", err)
	}
	if err := c.verdict(); err != nil {
		return err
	}
	var version int
	if err := scan(ctx, "select fencedstore.version()", &version); err != nil {
		return fmt.Errorf("postgres: check: %w", err)
	}
	if version < schemaVersion {
		return &SchemaError{Have: version, Want: schemaVersion}
	}
	return nil
}

func (c *catalogue) read(ctx context.Context, scan scanFunc) error {
	var functions, executable string
	err := scan(ctx, checkSQL, &c.role, &c.readOnly, &c.schema, &c.usage, &functions, &executable)
	c.functions, c.executable = strings.Split(functions, "\n"), strings.Split(executable, "\n")
	return err
}

// scanFunc reads the one row of a query, with any client.
type scanFunc func(ctx context.Context, sql string, dest ...any) error

func pgxScan(db sender) scanFunc {
	return func(ctx context.Context, sql string, dest ...any) error {
		b := &pgx.Batch{}
		b.Queue(sql)
		br := db.SendBatch(ctx, b)
		err := br.QueryRow().Scan(dest...)
		if closeErr := br.Close(); err == nil {
			err = closeErr
		}
		return err
	}
}

func (c *catalogue) verdict() error {
	if !c.schema || !slices.Contains(c.functions, "version") {
		return &SchemaError{Want: schemaVersion, absent: !c.schema}
	}
	if rights := c.missing(needed...); rights != nil {
		return rights
	}
	if c.readOnly {
		return ErrReadOnly
	}
	return nil
}

// missing returns the rights that the role lacks to call functions of the schema, or nil.
func (c *catalogue) missing(functions ...string) *RightsError {
	e := &RightsError{Role: c.role}
	if !c.usage {
		e.Missing = append(e.Missing, "USAGE ON SCHEMA fencedstore")
	}
	for _, name := range functions {
		if slices.Contains(c.functions, name) && !slices.Contains(c.executable, name) {
			e.Missing = append(e.Missing, "EXECUTE ON FUNCTION fencedstore."+name)
		}
	}
	if e.Missing == nil {
		return nil
	}
	return e
}
