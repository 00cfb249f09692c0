package parity

import (
	"database/sql"
	"slices"
)

// Operation is a test case: a named sequence of steps that runs on every [Side].
type Operation struct {
	Name    string
	Steps   []Step
	IsAlone bool

	isOnce, reconnects bool
}

// Op returns an operation that is repeated Database.Runs times. The operation is also used in
// random sequences, where it may run inside a transaction.
func Op(name string, steps ...Step) Operation { return Operation{Name: name, Steps: steps} }

// Alone is like [Op], but the operation is excluded from random sequences, and the connection is
// closed afterwards. Use Alone for an operation that:
//
//   - changes the session's state
//   - uses [Elsewhere], or uses the pinned sql.Conn directly
//   - is large
//   - shows an intended [Difference]
func Alone(name string, steps ...Step) Operation {
	return Operation{Name: name, Steps: steps, IsAlone: true, reconnects: true}
}

// Once is like [Alone], but the operation runs only once.
func Once(name string, steps ...Step) Operation {
	return Operation{Name: name, Steps: steps, IsAlone: true, isOnce: true, reconnects: true}
}

// Script is like [Once], but keeps the connection open. The steps must leave the session's state
// unchanged.
func Script(name string, steps ...Step) Operation {
	return Operation{Name: name, Steps: steps, IsAlone: true, isOnce: true}
}

// EveryWay returns a [Script] that runs each statement in all the variants of [Step.Ways], first
// outside a transaction and then inside a transaction.
func EveryWay(name string, statements ...Step) Operation {
	var steps []Step
	for _, s := range statements {
		steps = append(steps, s.Ways()...)
	}
	return Script(name, slices.Concat(steps, []Step{Begin, AddOne}, steps, []Step{Commit})...)
}

// Items is SQL that resets the table item to three rows. The table's columns are id (the primary
// key), qty (not negative), note, and mood ('sad' or 'glad').
const Items = "DELETE FROM item; INSERT INTO item VALUES (1, 10, 'one', 'glad'), (2, 20, NULL, NULL), (3, 0, '', 'sad')"

// Statements on item.
var (
	ReadItems = Query("SELECT * FROM item ORDER BY id")
	AddOne    = Exec("UPDATE item SET qty = qty + 1 WHERE id = 1")
	Duplicate = Exec("INSERT INTO item (id, qty) VALUES (1, 0)")

	readQty      = QueryRow("SELECT qty FROM item WHERE id = $1", 1)
	addElsewhere = Elsewhere("UPDATE item SET qty = qty + 1")
)

var levels = []sql.IsolationLevel{sql.LevelReadUncommitted, sql.LevelReadCommitted, sql.LevelRepeatableRead, sql.LevelSerializable}

// Operations lists the operations that use only portable SQL, and run on every database system. The
// placeholders of each statement must be in ascending order, because they may be replaced with ?.
var Operations = slices.Concat(statementOperations, errorOperations, transactionOperations, levelOperations())

var statementOperations = []Operation{
	Op("select", ReadItems),
	Op("select with arguments", Query("SELECT id, qty, note FROM item WHERE id >= $1 AND qty >= $2 ORDER BY id", 1, 1)),
	Op("no rows", Query("SELECT * FROM item WHERE id = $1", 0), QueryRow("SELECT qty FROM item WHERE id = 0")),
	Op("one row", QueryRow(readQty.SQL, 2), QueryRow("SELECT id FROM item ORDER BY id")),
	Op("rows left unread", Peek(ReadItems.SQL)),
	Op("update", AddOne, Exec("UPDATE item SET note = $1 WHERE id > $2", "it's", 1), Exec("UPDATE item SET qty = 0 WHERE false")),
	Op("insert and delete", Exec("INSERT INTO item VALUES ($1, $2, $3, $4)", 4, 1, nil, "sad"), Query("DELETE FROM item WHERE id = 4 RETURNING *")),
	Op("write as a query", Query(AddOne.SQL), QueryRow(AddOne.SQL)),
	Op("select as Exec", Exec(ReadItems.SQL), Exec("SELECT * FROM item WHERE id > $1", 1)),
	Op("select for update", Query(ReadItems.SQL+" FOR UPDATE")),
	Op("several statements", Exec(AddOne.SQL+"; UPDATE item SET note = 'all'")),
	Op("several queries", Query("SELECT 1; "+AddOne.SQL+"; "+ReadItems.SQL)),
	Op("several statements with arguments", Exec("UPDATE item SET qty = $1; SELECT 1", 5)),
	Op("empty text", Exec(""), Exec(";")),
	Op("only a comment", Exec("-- nothing"), Query("/* nothing */")),
	Op("prepared", Exec("UPDATE item SET qty = qty + $1", 1).Prepared(), Query("SELECT * FROM item WHERE id = $1", 1).Prepared()),
	Op("prepared in a transaction", readQty.Prepared(), Begin, AddOne.Prepared(), readQty.Prepared(), Commit),
	Op("bytes into a text column", Exec("UPDATE item SET note = $1", []byte("hello")).Prepared(), ReadItems),
	Op("pinned connection", Pin, AddOne, Duplicate, AddOne.Prepared(), Begin, AddOne, Commit, Begin, AddOne, Rollback, Query("SELECT 1"), Unpin),
	EveryWay("every way to read", Query("WITH x AS (SELECT note FROM item) SELECT * FROM x ORDER BY note"), Query("(SELECT 1) UNION (SELECT NULL)"),
		Query("SELECT * FROM item WHERE id < 0 FOR UPDATE"), Step{SQL: ReadItems.SQL, MaxRows: 1}, Peek(ReadItems.SQL)),
	EveryWay("every way to change nothing", Exec("/* ; */ UPDATE item SET qty = qty -- COMMIT"), Exec("-- nothing"), Exec("")),
}

var errorOperations = []Operation{
	Op("duplicate key", Duplicate, Duplicate.Prepared()),
	Op("check constraint", Exec("UPDATE item SET qty = $1", -1)),
	Op("unterminated string", Exec("SELECT 'a"), Query("SELECT /* a")),
	Op("unknown table", Query("SELECT * FROM missing"), QueryRow("SELECT 1 FROM missing WHERE $1", true)),
	Op("unknown function", Exec("SELECT missing()"), Exec("SELECT missing.f()")),
	Op("invalid UTF-8", Exec("UPDATE item SET note = $1", "\xff"), Query("SELECT '\xff'")),
	Op("zero byte", Exec("UPDATE item SET note = $1", "a\x00b")),
	Op("context that has ended", AddOne.Canceled()),
	Op("context that has ended before a query", ReadItems.Canceled()),
	Alone("context that has ended in a transaction", Begin, AddOne.Canceled(), AddOne, Commit),
	EveryWay("every way to fail", Query("SELECT * FROM missing WHERE id = $1", 1), Query("SELECT FROM")),
	EveryWay("every way to pass wrong arguments", Query("SELECT $1, $2", 1), Query("SELECT $1", 1, 2), Query("SELECT $1"),
		Query("SELECT $1", struct{}{}), Query("SELECT $1", sql.Named("n", 1))),
}

var transactionOperations = []Operation{
	Op("commit", Begin, AddOne, ReadItems, Commit),
	Op("query first", Begin, ReadItems, Commit),
	Op("rollback", Begin, AddOne, Rollback),
	Op("empty transactions", Begin, Commit, Begin, Rollback),
	Op("commit after an error", Begin, AddOne, Duplicate, AddOne, ReadItems, Commit),
	Op("error in the first statement", Begin, Duplicate, AddOne, Rollback),
	Op("encoding error in the first statement", Begin, Exec("UPDATE item SET qty = $1", struct{ A int }{}), AddOne, Commit),
	Op("savepoint", Begin, AddOne, Exec("SAVEPOINT s"), AddOne, Exec("ROLLBACK TO s"), Exec("RELEASE SAVEPOINT s"), ReadItems, Commit),
	Op("savepoint first", Begin, Exec("SAVEPOINT s"), Duplicate, Exec("ROLLBACK TO SAVEPOINT s"), AddOne, Commit),
	Op("savepoints in one text", Begin, Exec("SAVEPOINT s; "+AddOne.SQL+"; ROLLBACK TO s; "+AddOne.SQL), Commit),
	Op("unknown savepoint", Begin, AddOne, Exec("ROLLBACK TO missing"), Commit),
	Op("nested transactions", Begin, Begin, AddOne, Commit, Begin, Duplicate, Rollback, Begin, Begin, AddOne, Rollback, Commit, ReadItems, Commit),
	Op("nested commit after an error", Begin, Begin, Duplicate, Commit, Commit),
	Op("statement without the fence", Begin, AddOne.Unfenced(), ReadItems.Unfenced(), Commit),
}

func levelOperations() (ops []Operation) {
	add := Exec("UPDATE item SET qty = qty + $1 WHERE id = 1", 10)
	committed := Elsewhere(ReadItems.SQL)
	for _, level := range append([]sql.IsolationLevel{sql.LevelDefault}, levels...) {
		begin, name := BeginAt(level, false), level.String()
		ops = append(ops,
			Script(name+" commits and rolls back", begin, add, ReadItems, committed, Commit, committed, begin, add, Rollback),
			Script(name+" and read only", BeginAt(level, true), ReadItems, add, ReadItems, Commit),
			// The guard must not fix the snapshot: the transaction's own first statement does.
			Script(name+" with a write ahead of the first statement", begin, addElsewhere, add, Commit))
		if level != sql.LevelSerializable { // where a read may block the other connection
			ops = append(ops, Script(name+" with writes between reads", begin, addElsewhere, ReadItems, addElsewhere, ReadItems, Commit))
		}
	}
	return ops
}
