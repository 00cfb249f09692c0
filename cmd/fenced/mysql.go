package main

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"time"

	mysqldriver "github.com/go-sql-driver/mysql"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/mysql"
	"github.com/fenced-go/fenced/internal/triggers"
	"github.com/fenced-go/fenced/internal/userinput"
	"github.com/fenced-go/fenced/migrations/mysql/migrate"
)

// hiddenSessions warns that MySQL's list of sessions may be incomplete.
const hiddenSessions = "If this account lacks the PROCESS privilege, it cannot see the transactions of other accounts."

// mysqlDatabase implements [database].
type mysqlDatabase struct {
	name  string
	db    *sql.DB
	store *mysql.SQLStore
}

func (s *servers) connectMySQL(ctx context.Context) error {
	config, err := mysqlConfig(s.mysqlURL)
	if err != nil {
		return fmt.Errorf("--mysql: %w", err)
	}
	connector, err := mysqldriver.NewConnector(config)
	if err == nil {
		connector, err = mysql.NewConnector(connector, nil)
	}
	if err != nil {
		return fmt.Errorf("--mysql: %w", err)
	}
	d := mysqlDatabase{name: fmt.Sprintf("database %q at %s", config.DBName, config.Addr), db: sql.OpenDB(connector)}
	s.closers = append(s.closers, d.db)
	d.db.SetConnMaxIdleTime(time.Minute) // a firewall may silently drop a connection during a long job

	ctx, cancel := context.WithTimeout(ctx, config.Timeout) // the driver limits only the dial
	defer cancel()
	if err := d.db.PingContext(ctx); err != nil {
		return fmt.Errorf("cannot use MySQL, %s: %w", d, err)
	}
	if d.store, err = mysql.NewSQL(d.db, &mysql.Options{Logger: stderrLogger()}); err != nil {
		return err
	}
	s.db = d
	return nil
}

// String implements [database].
func (d mysqlDatabase) String() string { return d.name }

func (d mysqlDatabase) claimer() fencedstore.Claimer { return d.store }

func (d mysqlDatabase) verify(ctx context.Context, f fencedstore.Fence) error {
	tx, err := d.db.BeginTx(fencedstore.NewContext(ctx, f), nil)
	if err != nil {
		return err
	}
	return tx.Commit()
}

func (d mysqlDatabase) closeIdle() { d.db.SetMaxIdleConns(0) }

func (d mysqlDatabase) inspect(ctx context.Context, names ...string) ([]markView, error) {
	marks, err := d.store.Inspect(ctx, names...)
	return mapSlice(marks, func(m mysql.Mark) markView {
		return markView{m.ID, m.ClaimedAt, mapSlice(m.Sessions, func(s mysql.Session) sessionView {
			return sessionView{PID: s.PID, State: s.State, Since: s.Since, User: s.User, Host: s.Host}
		})}
	}), err
}

func (d mysqlDatabase) evict(ctx context.Context, name string) ([]int64, error) {
	return d.store.Evict(ctx, name)
}

func (d mysqlDatabase) raise(ctx context.Context, id int64) (int64, error) {
	return d.store.Raise(ctx, id)
}

func (d mysqlDatabase) forget(ctx context.Context, age time.Duration, oneCounter bool) (deleted int64, more bool, err error) {
	deleted, err = d.store.Forget(ctx, age, &mysql.ForgetOptions{OneCounter: oneCounter})
	return deleted, deleted >= mysql.DefaultForgetMax, err
}

func (d mysqlDatabase) migrateUp(ctx context.Context) ([]migrationView, error) {
	return mysqlMigrations(migrate.Up(ctx, d.db))
}

func (d mysqlDatabase) migrationStatus(ctx context.Context) ([]migrationView, error) {
	return mysqlMigrations(migrate.Status(ctx, d.db))
}

func mysqlMigrations(steps []migrate.Step, err error) ([]migrationView, error) {
	return mapSlice(steps, func(s migrate.Step) migrationView { return newMigrationView(s.Version, s.File, s.Applied) }), err
}

func (d mysqlDatabase) check(ctx context.Context, r *report) error {
	// Discard the store's log, which would repeat the findings of this report.
	store, err := mysql.NewSQL(d.db, &mysql.Options{Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		return err
	}
	switch err = store.Check(ctx); {
	case errors.Is(err, mysql.ErrSchema):
		r.add(inMySQL, fencedlock.Critical, "schema", "fenced_marks or fenced_state is missing or incomplete", "run fenced migrate up with an account that may create tables")
	case errors.Is(err, mysql.ErrRights):
		r.add(inMySQL, fencedlock.Critical, "rights", err.Error(), "grant that as an administrator; if the tables are missing, run fenced migrate up first")
	case errors.Is(err, mysql.ErrReadOnly):
		r.add(inMySQL, fencedlock.Critical, "role", "the server or the session is read-only", "connect to the primary")
	case errors.Is(err, mysql.ErrUnsafe):
		r.add(inMySQL, fencedlock.Critical, "settings", err.Error(), "") // the error message includes the remedy
	case err != nil:
		return err
	}
	if err := d.checkTables(ctx, r); err != nil {
		return err
	}
	const estimate = "SELECT table_rows FROM information_schema.tables WHERE table_schema = DATABASE() AND table_name = 'fenced_marks' LIMIT 1"
	r.checkMarkCount(inMySQL, d.db.QueryRowContext(ctx, estimate).Scan)
	findings, err := store.CheckDurability(ctx)
	for _, f := range findings {
		r.add(inMySQL, fencedlock.Warning, f.Name, f.Text, f.Advice)
	}
	return errors.Join(err, d.checkIdleLimit(ctx, r))
}

// checkIdleLimit warns if a transaction can stay idle for 8 hours, the server's default, or longer.
func (d mysqlDatabase) checkIdleLimit(ctx context.Context, r *report) error {
	err := d.db.QueryRowContext(ctx, "SHOW SESSION VARIABLES WHERE variable_name IN ('wait_timeout', 'idle_transaction_timeout', 'idle_write_transaction_timeout')"+
		" AND value + 0 BETWEEN 1 AND 8 * 3600 - 1").Scan(new(string), new(string))
	if errors.Is(err, sql.ErrNoRows) {
		r.add(inMySQL, fencedlock.Warning, "idle", noIdleLimit,
			"set ConnectorOptions.IdleTimeout in the program, which this check cannot see; a lower wait_timeout works too, but also closes the idle connections of other programs")
		return nil
	}
	return err
}

// checkTables adds a finding for each protected table. It also reports binlog_format=STATEMENT,
// under which a replica runs the fence triggers and fails.
func (d mysqlDatabase) checkTables(ctx context.Context, r *report) error {
	tables, err := triggers.List(ctx, d.db)
	if err != nil {
		return err
	}
	columns, err := triggers.Columns(ctx, d.db)
	if err != nil {
		return err
	}
	for _, t := range tables {
		column, isByColumn := columns[t.Name]
		switch {
		case t.Unfinished:
			r.add(inMySQL, fencedlock.Critical, "tables", t.Name+" has an incomplete set of fence triggers", "protect it again")
		case isByColumn:
			d.checkColumn(ctx, r, t.Name, column)
		default:
			r.add(inMySQL, fencedlock.Notice, "tables", t.Name+" is protected", "")
		}
	}
	severity := fencedlock.Critical
	if len(tables) == 0 {
		severity = fencedlock.Warning
		r.add(inMySQL, fencedlock.Notice, "tables", "this account sees no protected table, and other tables accept a write that drops the lock's context",
			"protect each table that only lock holders write, and no other: see fenced triggers --help; if tables are protected already, check with an account that has TRIGGER on them")
	}
	var logsStatements bool
	err = d.db.QueryRowContext(ctx, "SELECT @@log_bin AND 'STATEMENT' IN (@@global.binlog_format, @@binlog_format) LIMIT 1").Scan(&logsStatements)
	if logsStatements {
		r.add(inMySQL, severity, "replication", "binlog_format is STATEMENT, so a replica stops at the first write to a protected table", "set it to ROW or MIXED")
	}
	return err
}

// checkColumn checks a table whose triggers build each row's lock name from column. It adds a
// finding that says whether the column still exists and has a supported type.
func (d mysqlDatabase) checkColumn(ctx context.Context, r *report, table, column string) {
	const advice = replaceColumn + "; run what `fenced triggers TABLE PREFIX --by COLUMN` prints, with the same prefix as before, which SHOW TRIGGERS has"
	var hasWrongType bool
	switch err := d.db.QueryRowContext(ctx, triggers.WrongTypeQuery(table, column)).Scan(&hasWrongType); {
	case hasWrongType:
		r.add(inMySQL, fencedlock.Warning, "tables", describeColumn(table, column, "is no longer text or an integer, so its values may name other locks"), advice)
	case err == nil:
		r.add(inMySQL, fencedlock.Notice, "tables", table+" is protected", "")
	case column != "" && d.lacksColumn(ctx, table, column):
		r.add(inMySQL, fencedlock.Critical, "tables", describeColumn(table, column, "is gone, so writes to the table fail"), advice)
	default:
		r.add(inMySQL, fencedlock.Notice, "tables", table+" is protected", "its column was not checked; for that, use an account that has TRIGGER and SELECT on the table")
	}
}

// lacksColumn reports whether the column is really missing, and not just hidden from this account.
// It prepares a query on the column, and looks for the error "unknown column".
func (d mysqlDatabase) lacksColumn(ctx context.Context, table, column string) bool {
	ctx, cancel := context.WithTimeout(ctx, connectTimeout) // a concurrent ALTER TABLE could block the query
	defer cancel()
	stmt, err := d.db.PrepareContext(ctx, triggers.SelectColumn(table, column))
	if err != nil {
		const unknownColumn = 1054
		return errors.Is(err, &mysqldriver.MySQLError{Number: unknownColumn})
	}
	defer func() { _ = stmt.Close() }()
	return false
}

var postgresScheme = regexp.MustCompile(`(?i)^["'\s]*(?:jdbc:)?postgres(?:ql)?(?:\+\w+)?://`)

func mysqlConfig(address string) (*mysqldriver.Config, error) {
	if postgresScheme.MatchString(address) {
		return nil, errors.New("this is a Postgres address: pass it to --postgres or FENCED_POSTGRES")
	}
	a, err := userinput.MySQL(address)
	if err != nil {
		return nil, err
	}
	config, err := parseMySQLSettings(a.Params)
	if err != nil {
		return nil, err
	}
	config.User = a.User
	config.Passwd = a.Password
	config.Net = a.Net
	config.Addr = a.Addr
	config.DBName = a.Database
	config.Timeout = cmp.Or(config.Timeout, connectTimeout)
	config.Logger = &mysqldriver.NopLogger{} // the driver also returns its failures as errors
	if a.TLS.Mode == userinput.TLSPreferred && !a.Params.Has("allowFallbackToPlaintext") {
		config.AllowFallbackToPlaintext = true
	}
	if a.TLS.Mode > userinput.TLSDisabled {
		host, _, _ := net.SplitHostPort(a.Addr)
		config.TLS, err = mysqlTLS(a.TLS, cmp.Or(host, "localhost"))
	}
	return config, err
}

// notVariable matches a name that no variable of the server has, such as readTimout or read-timeout.
var notVariable = regexp.MustCompile(`[a-z][A-Z]|-`)

// parseMySQLSettings gives the driver only the settings, so that its errors cannot quote the password.
func parseMySQLSettings(settings url.Values) (*mysqldriver.Config, error) {
	parse := func(settings url.Values) (*mysqldriver.Config, error) {
		// Keep commas literal, because the driver does not unescape the charset list.
		return mysqldriver.ParseDSN("/?" + strings.ReplaceAll(settings.Encode(), url.QueryEscape(","), ","))
	}
	// The driver's errors do not name the setting, so try each setting alone first.
	for _, name := range slices.Sorted(maps.Keys(settings)) {
		config, err := parse(url.Values{name: settings[name]})
		if err != nil {
			return nil, fmt.Errorf("the setting %s: %w", name, err)
		}
		// The driver takes each setting that it does not know for a session variable.
		if len(config.Params) > 0 && notVariable.MatchString(name) {
			return nil, fmt.Errorf("the setting %s is unknown: correct its spelling, or remove it if only another client needs it", name)
		}
	}
	return parse(settings)
}

func mysqlTLS(want userinput.MySQLTLS, host string) (*tls.Config, error) {
	config := &tls.Config{ServerName: host, InsecureSkipVerify: want.Mode < userinput.TLSVerifyIdentity} //nolint:gosec // the address asks for it
	if want.CA != "" {
		pool, err := loadCAs(want.CA)
		if err != nil {
			return nil, fmt.Errorf("ssl-ca: %w", err)
		}
		config.RootCAs = pool
	}
	if want.Cert != "" {
		cert, err := loadKeyPair(want.Cert, want.Key)
		if err != nil {
			return nil, fmt.Errorf("ssl-cert and ssl-key: %w", err)
		}
		config.Certificates = []tls.Certificate{cert}
	}
	// crypto/tls has no option to verify the chain but not the host name, so verify the chain here.
	if want.Mode == userinput.TLSVerifyCA {
		config.VerifyConnection = func(state tls.ConnectionState) error {
			opts := x509.VerifyOptions{Roots: config.RootCAs, Intermediates: x509.NewCertPool()}
			for _, cert := range state.PeerCertificates[1:] {
				opts.Intermediates.AddCert(cert)
			}
			_, err := state.PeerCertificates[0].Verify(opts)
			return err
		}
	}
	return config, nil
}
