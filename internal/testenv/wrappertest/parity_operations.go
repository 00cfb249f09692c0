package wrappertest

import (
	"database/sql"
	"math"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/fenced-go/fenced/internal/testenv/parity"
)

// Short names for the tables.
var (
	op, alone, once, script          = parity.Op, parity.Alone, parity.Once, parity.Script
	exec, query, queryRow, peek      = parity.Exec, parity.Query, parity.QueryRow, parity.Peek
	begin, beginAt, commit, rollback = parity.Begin, parity.BeginAt, parity.Commit, parity.Rollback
	readItems, addOne, duplicate     = parity.ReadItems, parity.AddOne, parity.Duplicate
)

// OperationsOf returns all operations on which d is compared with its bare driver.
func OperationsOf(d Driver) []parity.Operation {
	ofClient := []parity.Operation{
		alone("Raw", parity.Pin, parity.RawExec(addOne.SQL), parity.Unpin),
		once("session survives bad arguments", parity.Pin, exec("CREATE TEMP TABLE scratch (a int)"), exec("INSERT INTO scratch VALUES ($1)", int64(1)<<40),
			exec("INSERT INTO scratch VALUES ($1), ($2)", 1), query("TABLE scratch"), parity.Unpin),
	}
	if d.isRepo() {
		ofClient = pgxOperations
	}
	return slices.Concat(parity.Operations, statementOperations, typeOperations, errorOperations, transactionOperations, modeOperations,
		sessionOperations, timeoutOperations, largeOperations, ofClient, refusedOperations)
}

var (
	orphan    = exec("INSERT INTO part VALUES (0)")
	showModes = query("SELECT current_setting('transaction_isolation'), current_setting('transaction_read_only'), current_setting('transaction_deferrable')")
	sleep     = "SELECT 1 FROM pg_sleep(1)"
)

var statementOperations = []parity.Operation{
	op("no columns", query("SELECT FROM item")),
	op("write with rows left unread", peek("UPDATE item SET qty = qty + 1 RETURNING 1")),
	op("upsert", query("INSERT INTO item VALUES (2, 1) ON CONFLICT (id) DO UPDATE SET qty = item.qty + 1 RETURNING *")),
	op("write in WITH", query("WITH w AS (UPDATE item SET qty = qty + 1 RETURNING *) SELECT * FROM w ORDER BY id")),
	op("comments and quotes", query("/* COMMIT; */ SELECT 'a; COMMIT' AS \"b;\", $x$; END$x$, E'\\'; END'; -- ROLLBACK")),
	op("DO and CALL", exec("DO $$ BEGIN "+addOne.SQL+"; RAISE NOTICE 'hello'; END $$"), exec("CALL restock($1)", 2)),
	op("SHOW and EXPLAIN", query("SHOW search_path"), query("EXPLAIN (COSTS OFF) SELECT 1")),
	op("ANALYZE", exec("ANALYZE part")),
	op("DDL", exec("CREATE TABLE extra AS SELECT 1 AS a"), query("TABLE extra"), exec("DROP TABLE extra")),
}

var typeOperations = []parity.Operation{
	op("integers and floats", query(`SELECT true, 1::int2, -2::int4, 9223372036854775807, 7::oid, 0.1::float4, 0.1::float8, 1e300::float8,
		'NaN'::float8, '-Infinity'::float4, '-0'::float8`)),
	op("numeric", query(`SELECT 0::numeric, 0.000, 0::numeric(5,2), 1.50::numeric(4,2), -0.00001230, 10000::numeric, 1e20, 100000000.00000000,
		12345.678901234567890123456789, 1e-20, 9999.99990, 120::numeric(3,0)`)),
	op("numeric that is no number", query("SELECT 'NaN'::numeric, 'Infinity'::numeric, '-Infinity'::numeric")),
	op("texts", query(`SELECT ''::text, 'zürich 東京'::varchar(20), 'a'::char(3), 'n'::name, 'c'::"char", 'unknown', E'a\nb\\'`)),
	op("bytea", query(`SELECT '\x00ff5c27'::bytea, ''::bytea, NULL::bytea`)),
	op("uuid", query("SELECT 'A0EEBC99-9C0B-4EF8-BB6D-6BB9BD380A11'::uuid, NULL::uuid")),
	op("json", query(`SELECT '{"b": 1,  "a": [1.10, null]}'::json, '{"b": 1, "a": 2.50}'::jsonb, 'null'::jsonb, '<a/>'::xml`)),
	op("times", query(`SELECT '2024-02-29'::date, '2024-02-29 01:02:03.456789'::timestamp, '2024-02-29 01:02:03+05:30'::timestamptz,
		'24:00'::time, '01:02:03.5+02'::timetz, '0044-03-15 BC'::date`)),
	op("infinite times", query("SELECT 'infinity'::timestamptz, '-infinity'::timestamp, 'infinity'::date")),
	op("intervals", query("SELECT '1 year 2 mons -3 days 04:05:06.7'::interval, '0'::interval, '-1 us'::interval")),
	op("arrays", query(`SELECT '{1,NULL,3}'::int4[], '{}'::int8[], '{{a,"b c"},{"",NULL}}'::text[], '[2:3]={1.50,0.0}'::numeric[],
		'{t,f}'::bool[], ARRAY['\x00'::bytea], '{glad}'::mood[], ARRAY['2024-02-29'::date]`)),
	op("enums, domains and records", query("SELECT 'glad'::mood, 1.5::positive, (1, 'a b')::point2, (1, 'x'::text)")),
	op("other types", query(`SELECT '10.0.0.1/8'::inet, '::1'::inet, '08:00:2b:01:02:03'::macaddr, B'101', '[1,5)'::int4range, 'empty'::numrange,
		'(1,2)'::point, 12.3::money, 'a b'::tsvector, 'int4'::regtype, '(0,1)'::tid, '1'::xid, pg_sleep(0)`)),
	op("nulls", query("SELECT NULL, NULL::int, NULL::numeric, NULL::text, NULL::bool, NULL::timestamptz, NULL::jsonb, NULL::int[], NULL::mood")),
	op("arguments", query("SELECT $1::int8, $2::float8, $3::text, $4::bytea, $5::bool, $6::timestamptz, $7::text, $8::numeric, $9::uuid",
		int64(math.MinInt64), 0.1, `a'\b`, []byte{0, 255}, true, time.Date(2024, 2, 29, 1, 2, 3, 4000, time.UTC), nil, "1.500",
		"a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11")),
	op("arguments that convert", query("SELECT $1::text, $2::int8, $3::bytea, $4::int4, $5::jsonb",
		sql.NullString{}, sql.NullInt64{Int64: 1, Valid: true}, []byte(nil), new(int32(3)), `{"a": 1}`)),
	op("slice as an argument", query("SELECT id FROM item WHERE id = ANY($1) ORDER BY id", []int64{1, 3})),
	op("argument without a type", query("SELECT $1", "text"), query("SELECT $1 + 1", 1)),
}

var errorOperations = []parity.Operation{
	op("duplicate key in a query", query(duplicate.SQL+" RETURNING id")),
	op("check constraint of a domain", query("SELECT (-1)::positive")),
	op("deferred constraint", orphan),
	op("deferred constraint in a query", query(orphan.SQL+" RETURNING item")),
	op("deferred constraint in one row", queryRow(orphan.SQL+" RETURNING item")),
	op("deferred constraint with unread rows", peek("INSERT INTO part VALUES (0), (0) RETURNING item")),
	op("syntax error", exec("SELEC 1"), exec("SELEC $1", 1)),
	op("syntax error in a query", query("SELEC 1"), query("SELEC 1").Prepared()),
	op("error at the first row", query("SELECT 1 / (id - 1) FROM item ORDER BY id")),
	op("error after some rows", query("SELECT 6 / (3 - n) FROM generate_series(1, 5) n")),
	op("error after the row that is read", queryRow("SELECT 6 / (3 - n) FROM generate_series(1, 5) n"), peek("SELECT 6 / (3 - n) FROM generate_series(1, 5) n")),
	op("error in the second statement", exec(addOne.SQL+"; SELECT 1 / 0"), query(addOne.SQL+" RETURNING id; SELECT 1 / 0")),
	op("raised error", exec("DO $$ BEGIN RAISE 'no' USING ERRCODE = '40001'; END $$")),
	op("raised lack of rights", exec("DO $$ BEGIN RAISE 'no' USING ERRCODE = '42501'; END $$")),
	op("argument that cannot be encoded", exec("UPDATE item SET qty = $1", make(chan<- int)), query("SELECT $1::int", struct{ A int }{})),
	op("argument out of range", exec("UPDATE item SET qty = $1", int64(1)<<40), query("SELECT $1::int", "x")),
	op("too few arguments", exec("UPDATE item SET qty = $1 WHERE id = $2", 1), query("SELECT $1::int")),
	op("too many arguments", query("SELECT $1::int", 1, 2)),
	op("value that cannot be scanned", queryRow("UPDATE item SET qty = qty + 1 WHERE id = 1 RETURNING 'text'"), queryRow("SELECT NULL::int")),
	op("LOCK outside a transaction", exec("LOCK TABLE item")),
	op("SAVEPOINT outside a transaction", exec("SAVEPOINT x"), exec("RELEASE x")),
	op("ROLLBACK TO outside a transaction", exec("ROLLBACK TO x")),
	op("cursor outside a transaction", exec("DECLARE d CURSOR FOR SELECT 1"), exec("CLOSE ALL")),
}

var transactionOperations = []parity.Operation{
	op("syntax error in the first statement", begin, query("SELEC 1"), addOne, commit),
	op("deferred constraint at commit", begin, addOne, orphan, commit),
	op("deferred constraint met", begin, exec("INSERT INTO part VALUES (9)"), exec("INSERT INTO item VALUES (9, 0) ON CONFLICT DO NOTHING"), commit),
	op("SET CONSTRAINTS", begin, exec("SET CONSTRAINTS ALL IMMEDIATE"), orphan, commit),
	op("short RELEASE", begin, exec("SAVEPOINT s"), addOne, exec("ROLLBACK TO s"), exec("RELEASE s"), addOne, commit),
	op("cursor", begin, exec("DECLARE c CURSOR FOR SELECT * FROM item ORDER BY id"), query("FETCH 2 c"), exec("CLOSE c"), commit),
	op("LOCK TABLE", beginAt(sql.LevelRepeatableRead, false), exec("LOCK TABLE item"), addOne, commit, begin, exec("LOCK item NOWAIT"), commit),
	op("SET LOCAL", begin, exec("SET LOCAL search_path = pg_catalog"), readItems, rollback, begin, exec("SET LOCAL lock_timeout = '7s'"), query("SHOW lock_timeout"), commit),
	op("timeouts of the session", begin, addOne, query("SELECT current_setting('lock_timeout'), current_setting('statement_timeout')"), commit),
	op("BEGIN in a transaction", begin, addOne, exec("BEGIN").Unfenced(), commit),
}

// inMode looks at the modes of a transaction that the steps begin, and tries to write.
func inMode(name string, steps ...parity.Step) parity.Operation {
	return op(name, append(steps, showModes, addOne, commit)...)
}

var modeOperations = []parity.Operation{
	op("modes outside a transaction", showModes),
	inMode("default modes", begin),
	inMode("read uncommitted", beginAt(sql.LevelReadUncommitted, false)),
	inMode("read committed", beginAt(sql.LevelReadCommitted, false)),
	inMode("repeatable read", beginAt(sql.LevelRepeatableRead, false)),
	inMode("serializable", beginAt(sql.LevelSerializable, false)),
	inMode("unsupported level", beginAt(sql.LevelLinearizable, false)),
	inMode("read only", beginAt(sql.LevelDefault, true)),
	inMode("serializable and read only", beginAt(sql.LevelSerializable, true)),
	inMode("SET TRANSACTION ISOLATION LEVEL", begin, exec("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")),
	inMode("SET TRANSACTION READ ONLY", begin, exec("SET TRANSACTION READ ONLY")),
	inMode("SET TRANSACTION READ WRITE", beginAt(sql.LevelRepeatableRead, true), exec("SET TRANSACTION READ WRITE")),
	// Serializable, read-only and deferrable together would wait for the transactions of other tests.
	inMode("SET TRANSACTION DEFERRABLE", begin, exec("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ, READ ONLY, DEFERRABLE")),
	inMode("DEFERRABLE alone", beginAt(sql.LevelRepeatableRead, true), exec("SET TRANSACTION DEFERRABLE")),
	inMode("SET TRANSACTION twice", begin, exec("SET TRANSACTION READ ONLY"), exec("SET TRANSACTION ISOLATION LEVEL SERIALIZABLE")),
	inMode("SET TRANSACTION after SET LOCAL", begin, exec("SET LOCAL lock_timeout = '7s'"), exec("SET TRANSACTION ISOLATION LEVEL SERIALIZABLE")),
	inMode("SET TRANSACTION after SHOW", begin, query("SHOW transaction_isolation"), exec("SET TRANSACTION ISOLATION LEVEL SERIALIZABLE")),
	inMode("SET TRANSACTION in a longer text", begin, exec("SET TRANSACTION ISOLATION LEVEL SERIALIZABLE; "+addOne.SQL)),
	inMode("SET TRANSACTION prepared", begin, exec("SET TRANSACTION ISOLATION LEVEL SERIALIZABLE").Prepared()),
	inMode("SET TRANSACTION too late", begin, showModes, exec("SET TRANSACTION ISOLATION LEVEL SERIALIZABLE")),
	inMode("SET LOCAL transaction_isolation", begin, exec("SET LOCAL transaction_isolation = 'serializable'")),
	inMode("SET LOCAL transaction_read_only", begin, exec("SET LOCAL transaction_read_only = on")),
	inMode("SET LOCAL transaction_deferrable", begin, exec("SET LOCAL transaction_deferrable = on")),
	op("SET TRANSACTION outside a transaction", exec("SET TRANSACTION ISOLATION LEVEL SERIALIZABLE"), showModes),
	op("SET TRANSACTION in a text outside a transaction", exec("SET TRANSACTION ISOLATION LEVEL SERIALIZABLE; "+addOne.SQL)),
}

// withDefault changes a default of the session, and works in and outside transactions.
func withDefault(name, set string) parity.Operation {
	return alone(name, exec(set), showModes, addOne, begin, showModes, addOne, commit, exec("RESET ALL"), addOne)
}

var sessionOperations = []parity.Operation{
	withDefault("repeatable read by default", "SET default_transaction_isolation = 'repeatable read'"),
	withDefault("serializable by default", "SET SESSION CHARACTERISTICS AS TRANSACTION ISOLATION LEVEL SERIALIZABLE"),
	withDefault("read only by default", "SET default_transaction_read_only = on"),
	withDefault("deferrable by default", "SET SESSION CHARACTERISTICS AS TRANSACTION ISOLATION LEVEL REPEATABLE READ, DEFERRABLE"),
	alone("time zone and formats", exec("SET TimeZone = 'Asia/Kolkata'; SET bytea_output = escape; SET IntervalStyle = iso_8601; SET extra_float_digits = 0"),
		query(`SELECT '2024-02-29 00:00+00'::timestamptz, '\x00ff'::bytea, '1 day'::interval, 0.1::float8 + 0.2::float8`)),
	alone("idle timeout that the caller sets", exec("SET idle_in_transaction_session_timeout = '9min'"), query("SHOW idle_in_transaction_session_timeout")),
	alone("temporary table", exec("CREATE TEMP TABLE scratch (a int) ON COMMIT DELETE ROWS"), exec("INSERT INTO scratch VALUES (1)"), query("TABLE scratch"), exec("DROP TABLE scratch")),
	alone("PREPARE as text", exec("PREPARE p (int) AS SELECT * FROM item WHERE id = $1"), query("EXECUTE p (1)"), exec("DEALLOCATE p")),
	alone("DEALLOCATE ALL", readItems, exec("DEALLOCATE ALL"), addOne, addOne, readItems, readItems),
	alone("DEALLOCATE ALL before a transaction", addOne, exec("DEALLOCATE ALL").Unfenced(), begin, addOne, commit),
	alone("DISCARD ALL", addOne, readItems, exec("DISCARD ALL").Unfenced(), addOne, addOne, readItems, readItems),
	alone("session survives errors", exec("SET lock_timeout = '7s'"), duplicate.Unfenced(), query("SHOW lock_timeout")),
}

var timeoutOperations = []parity.Operation{
	once("statement_timeout", exec("SET statement_timeout = '200ms'"), exec(sleep), exec("RESET statement_timeout")),
	once("statement_timeout in a transaction", begin, addOne, exec("SET LOCAL statement_timeout = '100ms'"), query(sleep), commit),
	once("deadline in Exec", addOne, exec(sleep).Timed(), addOne),
	once("deadline in a query", addOne, queryRow(sleep).Timed(), addOne),
	once("deadline in a transaction", begin, showModes, exec(sleep).Timed(), commit, addOne),
}

var largeOperations = []parity.Operation{
	alone("many rows", query("SELECT n, n * 0.01, n::text FROM generate_series(1, 3000) n")),
	script("wide rows", query(series(2000)), peek(series(2000)), query("SELECT repeat('x', 2000000)")),
	script("error after wide rows", query("SELECT lpad('', 1000), 1 / (2000 - n) FROM generate_series(1, 2000) n")),
	script("write with wide rows", query("INSERT INTO item SELECT n, n FROM generate_series(10, 2000) n RETURNING id, lpad('', 1000)")),
	script("write with wide rows left unread", peek("INSERT INTO item SELECT n, n FROM generate_series(10, 2000) n RETURNING id, lpad('', 1000)")),
	script("deferred constraint after wide rows", query("INSERT INTO part SELECT 0 FROM generate_series(1, 2000) RETURNING lpad('', 1000)")),
}

var pgxOperations = []parity.Operation{
	op("batch", sendBatch(addOne, readItems, queryRow("SELECT qty FROM item WHERE id = $1", 1), peek(readItems.SQL), queryRow("SELECT 1 WHERE false"))),
	op("empty batch", sendBatch()),
	op("batch with an error", sendBatch(addOne, duplicate, readItems)),
	op("batch with a syntax error", sendBatch(addOne, exec("SELEC 1"))),
	op("batch with an encoding error", sendBatch(addOne, exec("UPDATE item SET qty = $1", struct{ A int }{}))),
	op("batch with a deferred constraint", sendBatch(addOne, orphan)),
	op("batch with DO", sendBatch(addOne, exec("DO 'BEGIN NULL; END'"))),
	op("batches in a transaction", begin, sendBatch(addOne, readItems), sendBatch(exec("SAVEPOINT s"), addOne, exec("ROLLBACK TO s")), commit),
	op("batch that sets the level", begin, sendBatch(exec("SET TRANSACTION ISOLATION LEVEL SERIALIZABLE"), addOne), showModes, commit),
	op("CopyFrom", copyItems([]any{5, 1}, []any{6, nil}), query("DELETE FROM item WHERE id IN (5, 6) RETURNING 1"), copyItems()),
	op("CopyFrom with a duplicate", copyItems([]any{7, 1}, []any{1, 1})),
	op("CopyFrom with an encoding error", copyItems([]any{7, struct{}{}})),
	op("CopyFrom in a transaction", begin, copyItems([]any{8, 1}), readItems, rollback),
	op("named arguments", query("SELECT * FROM item WHERE id = @id", pgx.NamedArgs{"id": 1})),
	op("mode as an argument", query("SELECT * FROM item WHERE id = $1", pgx.QueryExecModeSimpleProtocol, 1)),
	op("formats as an argument", query("SELECT qty FROM item WHERE id = $1", pgx.QueryResultFormats{pgx.TextFormatCode}, 1)),
}

var refusedOperations = []parity.Operation{
	alone("COMMIT as text", begin, addOne, exec("COMMIT"), rollback),
	alone("ROLLBACK as text", begin, addOne, exec("ROLLBACK"), rollback),
	alone("BEGIN as text", exec("BEGIN; "+addOne.SQL+"; COMMIT")),
	alone("VACUUM", exec("VACUUM part").Unfenced(), exec("VACUUM part")),
	alone("DISCARD ALL under a fence", exec("DISCARD ALL")),
	alone("procedure that commits", exec("CALL commits()")),
}
