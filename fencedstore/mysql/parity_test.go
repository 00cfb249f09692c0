package mysql_test

import (
	"cmp"
	"context"
	"database/sql"
	"database/sql/driver"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	mysqldriver "github.com/go-sql-driver/mysql"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/mysql"
	"github.com/fenced-go/fenced/internal/testenv"
)

// The tests here run one script on a bare handle, a wrapped one without a fence, and a wrapped one
// under a fence, each on a database of its own. Without a fence nothing may differ. Under a fence,
// only what parityDifferences lists may.

const paritySchema = `
CREATE TABLE item (id INT AUTO_INCREMENT PRIMARY KEY, name VARCHAR(8) NOT NULL UNIQUE, n INT NOT NULL DEFAULT 0);
INSERT INTO item (name, n) VALUES ('a', 1), ('b', 2), ('c', 3);
CREATE TABLE typed (id INT AUTO_INCREMENT PRIMARY KEY, flag BOOL, i BIGINT, u BIGINT UNSIGNED, f FLOAT, d DOUBLE, money DECIMAL(20,4),
  s VARCHAR(20), txt TEXT, bin BLOB, day DATE, moment DATETIME(6), span TIME, yr YEAR, doc JSON, choice ENUM('x','y'), bits BIT(8)) CHARSET utf8mb4;
CREATE PROCEDURE list_items() SELECT name FROM item ORDER BY id;`

// parityParams are the options that change the driver's path.
var parityParams = []string{
	"", "interpolateParams=true", "parseTime=true&clientFoundRows=true&columnsWithAlias=true",
	"multiStatements=true", "multiStatements=true&interpolateParams=true&parseTime=true",
}

// parityHandle is a sql.DB, sql.Conn or sql.Tx.
type parityHandle interface {
	execer
	QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error)
	PrepareContext(ctx context.Context, query string) (*sql.Stmt, error)
}

// paritySide is one of the three handles, and what its script has opened.
type paritySide struct {
	*service
	ctx  context.Context
	conn *sql.Conn
	tx   *sql.Tx
	seen []string // by the current step
}

func paritySides(t *testing.T, server *testenv.MySQL, params string) []*paritySide {
	t.Helper()
	sides := make([]*paritySide, 3)
	for i := range sides {
		s := newServiceOn(t, server).withParams(params)
		s.admin(paritySchema)
		sides[i] = &paritySide{service: s, ctx: t.Context()}
	}
	sides[0].db = sides[0].bare(params)
	sides[2].ctx = sides[2].hold("r", 1)
	return sides
}

func (s *paritySide) handle() parityHandle {
	switch {
	case s.tx != nil:
		return s.tx
	case s.conn != nil:
		return s.conn
	}
	return s.db
}

func (s *paritySide) note(format string, args ...any) {
	s.seen = append(s.seen, strings.ReplaceAll(fmt.Sprintf(format, args...), s.name, "DB"))
}

// failed notes err, unless it is nil, by its type, text and classes.
func (s *paritySide) failed(call string, err error) bool {
	if err == nil {
		return false
	}
	classes := slices.DeleteFunc(append([]error{mysql.ErrRolledBack, context.Canceled}, errorClasses...), func(class error) bool { return !errors.Is(err, class) })
	s.note("%s failed: %T %v, is %q", call, err, err, classes)
	return true
}

type parityStep struct {
	name string
	do   func(s *paritySide)
}

func (step parityStep) run(s *paritySide) string {
	s.seen = nil
	step.do(s)
	return strings.Join(s.seen, "\n")
}

// parityCall is a statement, and how it is sent.
type parityCall struct {
	sql      string
	args     []any
	query    bool
	prepared bool // and run twice
	maxRows  int  // to read of each result set; zero means all
	oneSet   bool // Close follows the first result set
}

func parityExec(query string, args ...any) parityStep {
	return parityCall{sql: query, args: args}.step()
}

func parityQuery(query string, args ...any) parityStep {
	return parityCall{sql: query, args: args, query: true}.step()
}

func (c parityCall) step() parityStep {
	return parityStep{fmt.Sprintf("%.300s", fmt.Sprintf("%+v", c)), func(s *paritySide) { c.send(s.ctx, s) }}
}

func (c parityCall) send(ctx context.Context, s *paritySide) {
	switch {
	case c.prepared:
		c.sendPrepared(ctx, s)
	case c.query:
		c.noteRows(s, func() (*sql.Rows, error) { return s.handle().QueryContext(ctx, c.sql, c.args...) })
	default:
		s.noteResult(s.handle().ExecContext(ctx, c.sql, c.args...))
	}
}

func (c parityCall) sendPrepared(ctx context.Context, s *paritySide) {
	stmt, err := s.handle().PrepareContext(ctx, c.sql)
	if s.failed("Prepare", err) {
		return
	}
	defer func() { s.failed("Stmt.Close", stmt.Close()) }()
	for range 2 {
		if c.query {
			c.noteRows(s, func() (*sql.Rows, error) { return stmt.QueryContext(ctx, c.args...) })
		} else {
			s.noteResult(stmt.ExecContext(ctx, c.args...))
		}
	}
}

func (s *paritySide) noteResult(result sql.Result, err error) {
	if !s.failed("Exec", err) {
		s.note("id %d, affected %d", must(result.LastInsertId())(s.tb), must(result.RowsAffected())(s.tb))
	}
}

func (c parityCall) noteRows(s *paritySide, query func() (*sql.Rows, error)) {
	rows, err := query()
	if s.failed("Query", err) {
		return
	}
	defer func() { s.failed("Rows.Close", rows.Close()) }()
	for more := true; more; more = !c.oneSet && rows.NextResultSet() {
		columns := must(rows.ColumnTypes())(s.tb)
		values, targets := make([]any, len(columns)), make([]any, len(columns))
		for i, column := range columns {
			targets[i] = &values[i]
			s.note("column %s %s %v, %s, %s, %s", column.Name(), column.DatabaseTypeName(), column.ScanType(),
				fmt.Sprint(column.Nullable()), fmt.Sprint(column.Length()), fmt.Sprint(column.DecimalSize()))
		}
		for n := 0; n < cmp.Or(c.maxRows, math.MaxInt) && rows.Next(); n++ {
			s.failed("Scan", rows.Scan(targets...))
			s.note("row %s", parityRow(values))
		}
	}
	s.failed("Rows", rows.Err())
}

func parityRow(values []any) string {
	var row strings.Builder
	for _, v := range values {
		switch b, _ := v.([]byte); {
		case len(b) > 100:
			fmt.Fprintf(&row, "%d bytes with the sum %x ", len(b), crc32.ChecksumIEEE(b))
		case b != nil:
			fmt.Fprintf(&row, "%q ", b)
		default:
			fmt.Fprintf(&row, "%T(%v) ", v, v)
		}
	}
	return row.String()
}

func parityBegin(level sql.IsolationLevel, readOnly bool) parityStep {
	return parityStep{fmt.Sprint("begin ", level, ", read-only ", readOnly), func(s *paritySide) {
		begin := s.db.BeginTx
		if s.conn != nil {
			begin = s.conn.BeginTx
		}
		var err error
		s.tx, err = begin(s.ctx, &sql.TxOptions{Isolation: level, ReadOnly: readOnly})
		s.failed("Begin", err)
	}}
}

var (
	parityTx       = parityBegin(sql.LevelDefault, false)
	parityCommit   = parityStep{"commit", func(s *paritySide) { s.failed("Commit", s.tx.Commit()); s.tx = nil }}
	parityRollback = parityStep{"rollback", func(s *paritySide) { s.failed("Rollback", s.tx.Rollback()); s.tx = nil }}
	parityPin      = parityStep{"take a sql.Conn", func(s *paritySide) { s.conn = must(s.db.Conn(s.ctx))(s.tb) }}
	parityUnpin    = parityStep{"close the sql.Conn", func(s *paritySide) { s.failed("Conn.Close", s.conn.Close()); s.conn = nil }}
	parityBump     = parityExec("UPDATE item SET n = n + ? WHERE id = 1", 10)
	parityItems    = parityQuery("SELECT * FROM item ORDER BY id")
	parityOther    = parityStep{"another connection writes", func(s *paritySide) { s.admin("UPDATE item SET n = n + 1") }}
	// parityData is what another connection sees, so it shows what was committed.
	parityData = parityStep{"committed data", func(s *paritySide) {
		s.note("%q %q", s.admin("SELECT * FROM item ORDER BY id"), s.admin("SELECT * FROM typed ORDER BY id"))
	}}
)

// parityCompare runs a script on all sides, and stops at the first step that differs.
func parityCompare(t *testing.T, sides []*paritySide, script []parityStep) {
	t.Helper()
	for i, step := range script {
		want := step.run(sides[0])
		for j, side := range sides[1:] {
			if got := step.run(side); got != want {
				t.Fatalf("step %d, %s\n%s got:\n%.2000s\nthe bare handle:\n%.2000s", i, step.name, []string{"without a fence", "under a fence"}[j], got, want)
			}
		}
	}
}

func parityTypes() (script []parityStep) {
	const insert = "INSERT INTO typed VALUES (NULL, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?)"
	moment, text := time.Date(2024, 2, 29, 23, 59, 58, 123456000, time.UTC), "pointer"
	for _, args := range [][]any{
		{
			true, math.MinInt64, uint64(math.MaxUint64), float32(1.5), math.Pi, "1234567890123456.7891", "ü'\"\\;?😀", strings.Repeat("long", 3000),
			[]byte{0, 255, '\''},
			"2024-02-29", moment, "-838:59:59", 2155, `{"a": [1, null]}`, "y", 0b101,
		},
		{
			sql.NullBool{},
			int8(-1),
			sql.Null[uint32]{V: 7, Valid: true},
			0, 0.0, 0, &text, json.RawMessage(`{}`),
			[]byte{},
			moment.Truncate(24 * time.Hour),
			sql.NullTime{Time: moment, Valid: true},
			"00:00:00", uint16(1901), "null", 1, []byte(nil),
		},
		make([]any, 16),
	} {
		script = append(script, parityExec(insert, args...), parityCall{sql: insert, args: args, prepared: true}.step())
	}
	return append(script, parityQuery("SELECT * FROM typed ORDER BY id"), parityQuery("SELECT * FROM typed t WHERE id > ? ORDER BY id", 0),
		parityCall{sql: "SELECT id, u, ? FROM typed WHERE u = ?", args: []any{uint64(1 << 63), uint64(math.MaxUint64)}, query: true, prepared: true}.step())
}

// parityStatements pass or fail alike inside and outside a transaction.
func parityStatements() (script []parityStep) {
	for _, c := range []parityCall{
		{sql: "INSERT INTO item (name) VALUES (?), (?)", args: []any{"d", "e"}},
		{sql: "INSERT IGNORE INTO item (name) VALUES ('a')"},
		{sql: "INSERT INTO item (name) VALUES (?) ON DUPLICATE KEY UPDATE n = n + 1", args: []any{"a"}},
		{sql: "REPLACE INTO item (name, n) VALUES ('b', 9);"},
		{sql: "/* ; */ UPDATE item SET n = n -- COMMIT"},
		{sql: "UPDATE item SET n = LAST_INSERT_ID(n + 1) WHERE id = ?", args: []any{1}},
		{sql: "DELETE FROM item WHERE name = 'e' RETURNING name"}, // MariaDB only
		{sql: "WITH x AS (SELECT name FROM item) SELECT * FROM x ORDER BY name"},
		{sql: "(SELECT 1) UNION (SELECT NULL)"},
		{sql: "SELECT * FROM item WHERE id < 0 FOR UPDATE"},
		{sql: "SELECT name FROM item ORDER BY id", maxRows: 1},
		{sql: "SELECT name FROM item ORDER BY id", maxRows: 1, oneSet: true},
		{sql: "SHOW COLUMNS FROM item"},
		{sql: "EXPLAIN SELECT 1"},
		{sql: "-- nothing"},
		{sql: ""},
		{sql: "INSERT INTO item (name) VALUES ('f'), (?)", args: []any{"far too long"}},
		{sql: "SELECT * FROM missing WHERE id = ?", args: []any{1}},
		{sql: "SELECT FROM"},
		{sql: "SELECT ?, ?", args: []any{1}},
		{sql: "SELECT ?", args: []any{1, 2}},
		{sql: "SELECT ?"},
		{sql: "SELECT ?", args: []any{struct{}{}}},
		{sql: "SELECT ?", args: []any{sql.Named("n", 1)}},
	} {
		for way := range 4 {
			c.query, c.prepared = way&1 != 0, way&2 != 0
			script = append(script, c.step())
		}
	}
	return script
}

func parityTransactions() (script []parityStep) {
	for _, level := range append([]sql.IsolationLevel{sql.LevelDefault}, isolationLevels...) {
		script = append(script,
			parityBegin(level, false), parityBump, parityItems, parityData, parityCommit, parityData,
			parityBegin(level, false), parityBump, parityRollback,
			parityBegin(level, true), parityItems, parityBump, parityItems, parityCommit)
	}
	for _, level := range isolationLevels[:3] { // SERIALIZABLE would block the other connection
		script = append(script, parityBegin(level, false), parityOther, parityItems, parityOther, parityItems, parityCommit)
	}
	return append(script, parityTx, parityCommit,
		parityTx, parityExec("SAVEPOINT a"), parityBump, parityExec("SAVEPOINT `b`"), parityBump, parityExec("ROLLBACK TO b"), parityItems,
		parityExec("ROLLBACK WORK TO SAVEPOINT a"), parityExec("RELEASE SAVEPOINT b"), parityBump, parityExec("RELEASE SAVEPOINT a"),
		parityExec("ROLLBACK TO a"), parityCommit)
}

// parityDriverResult gets the driver's own result, which has a figure for each statement.
func parityDriverResult(query string) parityStep {
	return parityStep{"mysql.Result of " + query, func(s *paritySide) {
		s.failed("Raw", s.conn.Raw(func(raw any) error {
			conn, ok := raw.(driver.ExecerContext)
			if !ok {
				return fmt.Errorf("%T has no ExecContext", raw)
			}
			result, err := conn.ExecContext(s.ctx, query, nil)
			if all, ok := result.(mysqldriver.Result); ok && err == nil {
				s.note("ids %v, affected %v", all.AllLastInsertIds(), all.AllRowsAffected())
			}
			return err
		}))
	}}
}

// paritySeveral are syntax errors without multiStatements.
func paritySeveral() []parityStep {
	const sets = "SELECT name FROM item ORDER BY id; UPDATE item SET n = n + 1; SELECT 1 FROM item WHERE id < 0; SELECT n, id FROM item ORDER BY id"
	calls := []parityStep{
		parityQuery(sets), parityExec(sets), parityQuery("UPDATE item SET n = n + ?; SELECT ';'", 1), parityQuery("SET @a = 1; SET @b = 2"),
		parityCall{sql: sets, query: true, maxRows: 1}.step(), parityCall{sql: sets, query: true, maxRows: 1, oneSet: true}.step(),
	}
	return slices.Concat(calls, []parityStep{parityTx}, calls, []parityStep{
		parityExec("UPDATE item SET n = 0 WHERE id = 2; SELECT * FROM missing"), parityQuery("SELECT 1; SELECT * FROM missing"), parityCommit,
		parityPin, parityDriverResult("INSERT INTO item (name) VALUES ('r1')"),
		parityDriverResult("INSERT INTO item (name) VALUES ('r2'), ('r3'); UPDATE item SET n = n + 1"), parityUnpin,
	})
}

func paritySession() []parityStep {
	return []parityStep{
		parityPin, parityExec("SET @v = ?, time_zone = '+02:00'", 5), parityExec("SET NAMES utf8mb4"), parityExec("SET SESSION wait_timeout = 1234"),
		parityExec("CREATE TEMPORARY TABLE scratch (n INT)"), parityExec("INSERT INTO scratch VALUES (@v)"), parityQuery("SELECT * FROM scratch"),
		parityExec("DROP TEMPORARY TABLE scratch"), parityExec("INSERT INTO item (name) VALUES ('s')"), parityQuery("SELECT LAST_INSERT_ID()"),
		parityQuery("SELECT GET_LOCK(DATABASE(), 0)"), parityTx, parityBump, parityQuery("SELECT ROW_COUNT()"),
		parityQuery("SELECT SQL_CALC_FOUND_ROWS id FROM item ORDER BY id LIMIT 1"), parityQuery("SELECT FOUND_ROWS()"),
		parityExec("INSERT IGNORE INTO item (name) VALUES ('a')"), parityQuery("SHOW WARNINGS"),
		parityExec("INSERT INTO item (name) VALUES ('a')"), parityCommit,
		parityQuery("SELECT @v, @@time_zone, @@wait_timeout, @@autocommit, RELEASE_LOCK(DATABASE())"),
		parityExec("SET sql_mode = 'ANSI_QUOTES,NO_BACKSLASH_ESCAPES', sql_select_limit = 1, sql_safe_updates = 1"), parityBump, parityItems,
		parityExec("SET sql_mode = DEFAULT, sql_select_limit = DEFAULT, sql_safe_updates = DEFAULT"), parityUnpin,
	}
}

func parityLoad(lines string) parityStep {
	return parityStep{"LOAD DATA LOCAL of " + lines, func(s *paritySide) {
		mysqldriver.RegisterReaderHandler(s.name, func() io.Reader { return strings.NewReader(lines) })
		defer mysqldriver.DeregisterReaderHandler(s.name)
		result, err := s.handle().ExecContext(s.ctx, "LOAD DATA LOCAL INFILE 'Reader::"+s.name+"' INTO TABLE item (name, n)")
		check(s.tb, err)
		s.noteResult(result, nil)
	}}
}

// parityCancelled sends a call whose context has ended.
func parityCancelled(c parityCall) parityStep {
	return parityStep{"cancelled before " + c.step().name, func(s *paritySide) {
		ctx, cancel := context.WithCancel(s.ctx)
		cancel()
		c.send(ctx, s)
	}}
}

// parityInterrupted cancels a call while it waits for a row.
func parityInterrupted(c parityCall) parityStep {
	return parityStep{"cancelled during " + c.step().name, func(s *paritySide) {
		blocker := begin(s.tb.Context(), s.tb, s.bare(""), sql.LevelDefault)
		check(s.tb, exec(s.tb.Context(), blocker, "UPDATE item SET n = 0 WHERE id = 3"))
		ctx, cancel := context.WithCancel(s.ctx)
		defer cancel()
		done := background(func() error { c.send(ctx, s); return nil })
		testenv.Eventually(s.tb, patience, "the statement is sent", func() bool { return s.running(c.sql) > 0 })
		cancel()
		check(s.tb, <-done)
		check(s.tb, blocker.Rollback())
		testenv.Eventually(s.tb, patience, "the statement ends", func() bool { return s.running(c.sql) == 0 })
	}}
}

var (
	parityBlockedWrite = parityCall{sql: "UPDATE item SET n = 77 WHERE id = 3"}
	parityBlockedRead  = parityCall{sql: "SELECT n FROM item WHERE id = 3 FOR UPDATE", query: true}
)

func TestParityOfFixedScripts(t *testing.T) {
	t.Parallel()
	scripts := map[string][]parityStep{
		"statements":   slices.Concat(parityStatements(), []parityStep{parityTx}, parityStatements(), []parityStep{parityCommit}),
		"transactions": parityTransactions(),
		"several":      paritySeveral(),
		"session":      paritySession(),
		"cancelled": {
			parityCancelled(parityBlockedWrite), parityCancelled(parityBlockedRead), parityInterrupted(parityBlockedRead),
			parityTx, parityBump, parityCancelled(parityBlockedWrite), parityCommit, parityItems,
		},
	}
	for _, params := range parityParams {
		t.Run(cmp.Or(params, "defaults"), func(t *testing.T) {
			t.Parallel()
			sides := paritySides(t, testenv.SharedMySQL(t), params)
			for _, name := range slices.Sorted(maps.Keys(scripts)) {
				t.Log("script:", name)
				parityCompare(t, sides, append(slices.Clip(scripts[name]), parityData))
			}
		})
	}
}

func TestParityOfTypes(t *testing.T) {
	t.Parallel()
	for _, params := range []string{"", "parseTime=true", "interpolateParams=true", "interpolateParams=true&parseTime=true"} {
		t.Run(cmp.Or(params, "defaults"), func(t *testing.T) {
			parityCompare(t, paritySides(t, testenv.SharedMySQL(t), params), append(parityTypes(), parityData))
		})
	}
}

// The guard must not fix the snapshot: the transaction's own first statement does.
func TestParityOfAWriteBetweenBeginAndTheFirstStatement(t *testing.T) {
	t.Parallel()
	for _, level := range isolationLevels {
		t.Run(level.String(), func(t *testing.T) {
			t.Parallel()
			parityCompare(t, paritySides(t, testenv.SharedMySQL(t), ""), []parityStep{parityBegin(level, false), parityOther, parityBump, parityCommit, parityData})
		})
	}
}

func TestParityOfLoadData(t *testing.T) {
	t.Parallel()
	server := testenv.SharedMySQL(t)
	if server.Do(t, "", "SELECT @@local_infile")[0][0] != "1" { // MySQL's default
		server = testenv.NewMySQL(t, "--local-infile=1")
	}
	parityCompare(t, paritySides(t, server, ""), []parityStep{
		parityLoad("d\t4\ne\t5\na\t6\n"), parityData,
		parityTx, parityLoad("f\t7\n"), parityItems, parityRollback,
		parityTx, parityLoad("g\t8\n"), parityCommit, parityData,
	})
}

func TestParityOfResultsTooLargeToBuffer(t *testing.T) {
	t.Parallel()
	const large = "SELECT REPEAT(CONCAT(a.name, b.name), 1 << 20) FROM item a, item b" // 18 MiB
	parityCompare(t, paritySides(t, testenv.SharedMySQL(t), ""), []parityStep{
		parityQuery(large), parityCall{sql: large, query: true, maxRows: 1, oneSet: true}.step(), parityBump, parityData,
	})
}

func parityRandomCall(random *rand.Rand) parityStep {
	name, n := string(rune('a'+random.IntN(8))), random.IntN(4)
	calls := []parityCall{
		{sql: "INSERT INTO item (name, n) VALUES (?, ?)", args: []any{name, n}},
		{sql: "INSERT INTO item (name, n) VALUES (?, ?) ON DUPLICATE KEY UPDATE n = n + 1", args: []any{name, uint64(n)}},
		{sql: "REPLACE INTO item (name) VALUES ('" + name + "')"},
		{sql: "UPDATE item SET n = ? WHERE name <= ?", args: []any{n, name}},
		{sql: "UPDATE item SET n = NULL WHERE name = ?", args: []any{name}},
		{sql: "DELETE FROM item WHERE name = ?", args: []any{name}},
		{sql: "SELECT * FROM item WHERE n >= ? ORDER BY id", args: []any{n}},
		{sql: "SELECT name, n / 3 FROM item ORDER BY id FOR UPDATE"},
		{sql: "SELECT missing FROM item"},
		{sql: "SELECT ?, ?", args: []any{name}},
	}
	c := calls[random.IntN(len(calls))]
	c.query, c.prepared, c.maxRows, c.oneSet = random.IntN(2) == 0, random.IntN(3) == 0, random.IntN(3), random.IntN(2) == 0
	return c.step()
}

func parityRandomScript(random *rand.Rand) (script []parityStep) {
	savepoints := []string{"SAVEPOINT ", "SAVEPOINT ", "ROLLBACK TO ", "RELEASE SAVEPOINT "}
	for range 40 {
		part := []parityStep{parityRandomCall(random)}
		if random.IntN(2) == 0 {
			for range random.IntN(6) {
				part = append(part, parityRandomCall(random), parityExec(fmt.Sprint(savepoints[random.IntN(4)], "s", random.IntN(2))))
			}
			random.Shuffle(len(part), func(i, j int) { part[i], part[j] = part[j], part[i] })
			end := []parityStep{parityCommit, parityCommit, parityRollback}[random.IntN(3)]
			part = slices.Concat([]parityStep{parityBegin(isolationLevels[random.IntN(4)], random.IntN(6) == 0)}, part, []parityStep{end})
		}
		if random.IntN(4) == 0 {
			part = slices.Concat([]parityStep{parityPin}, part, []parityStep{parityUnpin})
		}
		script = append(script, part...)
	}
	return append(script, parityData)
}

func TestParityOfRandomScripts(t *testing.T) {
	t.Parallel()
	for seed, params := range parityParams {
		t.Run(fmt.Sprint("seed ", seed, " ", params), func(t *testing.T) {
			t.Parallel()
			sides := paritySides(t, testenv.SharedMySQL(t), params)
			parityCompare(t, sides, parityRandomScript(rand.New(rand.NewPCG(uint64(seed), 42))))
		})
	}
}

// parityDifference is intended, and docs/mysql.md lists it. bare and fenced are parts of what the
// script shows on those handles, and not on the other.
type parityDifference struct {
	name         string
	script       []parityStep
	bare, fenced string
}

var (
	parityRefused     = fmt.Sprintf("%q", fencedstore.ErrInvalidArgument)
	parityRolledBack  = fmt.Sprintf("%q", mysql.ErrRolledBack)
	parityBumped      = `["1" "a" "11"]`
	parityNotBumped   = `["1" "a" "1"]`
	parityDifferences = []parityDifference{
		{"DDL is refused", []parityStep{parityExec("CREATE TABLE other (n INT)")}, "affected 0", parityRefused},
		{"TRUNCATE is refused", []parityStep{parityExec("TRUNCATE item")}, "affected 0", parityRefused},
		{"CALL is refused", []parityStep{parityQuery("CALL list_items()")}, `row "a"`, parityRefused},
		{"DO is refused", []parityStep{parityExec("DO 1")}, "affected 0", parityRefused},
		{"LOCK TABLES is refused", []parityStep{parityExec("LOCK TABLES item READ; UNLOCK TABLES")}, "affected 0", parityRefused},
		{"a leading executable comment is refused", []parityStep{parityQuery("/*!50000 SELECT 'a' */")}, `row "a"`, parityRefused},
		{"transaction control as text is refused", []parityStep{parityExec("BEGIN; COMMIT")}, "affected 0", parityRefused},
		{"SET TRANSACTION is refused", []parityStep{parityExec("SET TRANSACTION READ WRITE")}, "affected 0", "sql.TxOptions"},
		{"setting autocommit is refused", []parityStep{parityExec("SET autocommit = 1")}, "affected 0", parityRefused},
		{"a savepoint outside a transaction is refused", []parityStep{parityExec("SAVEPOINT a")}, "affected 0", parityRefused},
		{"an unknown first word is refused, and is no syntax error", []parityStep{parityExec("SELEC 1")}, "Error 1064", parityRefused},
		{"a refusal rolls the transaction back", []parityStep{parityTx, parityBump, parityExec("COMMIT"), parityCommit, parityData}, parityBumped, parityNotBumped},
		{
			"statements in one text outside a transaction fail together",
			[]parityStep{parityExec("UPDATE item SET n = 11 WHERE id = 1; SELECT * FROM missing"), parityData},
			parityBumped, parityNotBumped,
		},
		{
			"outside a transaction, Query returns the error that the driver reports with the rows",
			[]parityStep{parityQuery("SELECT 1; SELECT * FROM missing")},
			"Rows failed: *mysql.MySQLError Error 1146", "Query failed: *mysql.MySQLError Error 1146",
		},
		{
			"outside a transaction, ROW_COUNT does not describe the last statement",
			[]parityStep{parityPin, parityBump, parityQuery("SELECT ROW_COUNT() = 1"), parityUnpin},
			"row int64(1)", "row int64(0)",
		},
		{
			"outside a transaction, FOUND_ROWS does not describe the last statement",
			[]parityStep{parityPin, parityQuery("SELECT SQL_CALC_FOUND_ROWS name FROM item LIMIT 1"), parityQuery("SELECT FOUND_ROWS() = 3"), parityUnpin},
			"row int64(1)", "row int64(0)",
		},
		{
			"outside a transaction, the warnings of the last statement are gone",
			[]parityStep{parityPin, parityExec("INSERT IGNORE INTO item (name) VALUES ('a')"), parityQuery("SELECT @@warning_count > 0"), parityUnpin},
			"row int64(1)", "row int64(0)",
		},
		{"an error of BeginTx is wrapped, and names the fence", []parityStep{parityBegin(sql.LevelSnapshot, false)}, "Begin failed: *errors.errorString", `guard with fence 1 on "r"`},
		{
			"a statement outside a transaction that is cancelled while it runs is never committed",
			[]parityStep{parityInterrupted(parityBlockedWrite), parityData},
			`"77"`, `["3" "c" "3"]`,
		},
		{
			"Commit of a transaction that has lost its connection says that it was rolled back",
			[]parityStep{parityTx, parityInterrupted(parityBlockedWrite), parityCommit},
			"Commit failed: *errors.errorString context canceled", parityRolledBack,
		},
	}
)

func TestParityHasIntendedDifferences(t *testing.T) {
	t.Parallel()
	sides := paritySides(t, testenv.SharedMySQL(t), "multiStatements=true")
	differences := slices.Clip(parityDifferences)
	if !sides[0].server.IsMariaDB(t) {
		differences = append(differences, parityDifference{
			"on MySQL, SHOW ERRORS and SHOW WARNINGS are empty after a failed statement",
			[]parityStep{parityTx, parityExec("INSERT INTO item (name) VALUES ('a')"), parityQuery("SHOW ERRORS"), parityRollback},
			`row "Error"`, "false\n\n",
		})
	}
	for _, d := range differences {
		var seen [3]string
		for i, side := range sides {
			side.admin("DELETE FROM item; INSERT INTO item VALUES (1, 'a', 1), (2, 'b', 2), (3, 'c', 3)")
			for _, step := range d.script {
				seen[i] += step.run(side) + "\n"
			}
		}
		bare, unfenced, fenced := seen[0], seen[1], seen[2]
		if unfenced != bare {
			t.Errorf("%s: without a fence got\n%sthe bare handle:\n%s", d.name, unfenced, bare)
		}
		if !strings.Contains(bare, d.bare) || strings.Contains(bare, d.fenced) || !strings.Contains(fenced, d.fenced) || strings.Contains(fenced, d.bare) {
			t.Errorf("%s: want %s only in\n%sand %s only in\n%s", d.name, d.bare, bare, d.fenced, fenced)
		}
	}
}
