// Package sqltext describes what an SQL string does to its transaction. The scanner of each dialect
// fills in the description.
package sqltext

import "strings"

// Kind is a bit set that says how a statement affects its transaction. It is zero for an ordinary
// statement, such as an UPDATE.
type Kind uint8

const (
	// Begin opens a transaction block.
	Begin Kind = 1 << iota
	// End commits, rolls back or prepares the transaction, with or without AND CHAIN.
	End
	// Savepoint sets, releases or rolls back to a savepoint.
	Savepoint
	// MayCommit marks a statement that can commit internally, such as Postgres' CALL.
	MayCommit
	// Standalone marks a statement that cannot run in a transaction block, such as VACUUM. On MySQL
	// it also marks a statement that may end the transaction, such as CALL.
	Standalone
	// ClientCopy streams rows from or to the client, like COPY FROM STDIN. lib/pq starts the COPY
	// during Prepare, so the guard must be sent before Prepare.
	ClientCopy
	// SetTransaction sets a mode of the transaction, such as its isolation level.
	SetTransaction
	// RollbackTo rolls back to a savepoint. Such a statement is a Savepoint, too.
	RollbackTo
)

// Access is a set of access modes.
type Access uint8

// The modes that SET TRANSACTION READ ONLY and READ WRITE select.
const (
	ReadOnly Access = 1 << iota
	ReadWrite
)

// Text describes an SQL string of zero or more statements.
type Text struct {
	// SQL is the original string, kept so that the dialect can inspect it further. [Join] leaves it
	// empty.
	SQL string
	// Statements counts the statements that are not empty.
	Statements int
	// Commands lists, in order, the statements that need special handling, such as COMMIT or
	// SAVEPOINT.
	Commands []Command
	// Unterminated says that the text ends inside a string, a quoted name or a comment.
	Unterminated bool
	// Writes says that a statement is known to change rows.
	Writes bool
	// Alters says that a statement may change data in another way, as TRUNCATE, CALL and DDL do.
	Alters bool
	// Reads says that the text is one query that changes no row, unless it calls a function that does.
	Reads bool
	// Access has the access modes that the statements set, as in SET TRANSACTION READ ONLY.
	Access Access
	// Prologue has the leading statements that read and write no data, such as SET or LOCK TABLE.
	Prologue Prologue
}

// Prologue describes the setup statements at the start of an SQL string: settings, table locks,
// savepoints and notifications. They read no table data and take no snapshot, and a rollback undoes
// them.
type Prologue struct {
	SQL string
	// Whole is true if the prologue is the entire SQL string.
	Whole bool
	// These flags say what the prologue contains:
	//   - Locks: a LOCK TABLE
	//   - SetsMode: a statement that may set a transaction mode, such as the isolation level
	//   - Savepoints: a SAVEPOINT or RELEASE; on MySQL also a ROLLBACK TO
	Locks, SetsMode, Savepoints bool
}

// MayNeedToRunFirst reports whether p may have to run before the guard's query. Postgres needs two
// kinds of statement to precede a transaction's first query:
//   - SET TRANSACTION, because the isolation level cannot change afterwards.
//   - LOCK TABLE, because the first query takes the snapshot. A snapshot from before the lock could
//     show outdated rows.
func (p Prologue) MayNeedToRunFirst() bool { return p.Locks || p.SetsMode }

// Join merges the descriptions of SQL strings that are sent as one batch.
func Join(texts []Text) Text {
	var joined Text
	var prologues []string
	for _, next := range texts {
		if joined.isAllPrologue() && next.Prologue.SQL != "" {
			prologues = append(prologues, next.Prologue.SQL)
		}
		joined.add(next)
	}
	joined.Prologue.SQL = strings.Join(prologues, "\n;")
	return joined
}

func (t *Text) isAllPrologue() bool { return t.Statements == 0 || t.Prologue.Whole }

// add merges next into t. It leaves Prologue.SQL alone, because Join builds that string.
func (t *Text) add(next Text) {
	if next.Statements > 0 && t.isAllPrologue() {
		p := &t.Prologue
		p.Whole = next.Prologue.Whole
		if next.Prologue.Locks {
			p.Locks = true
		}
		if next.Prologue.SetsMode {
			p.SetsMode = true
		}
		if next.Prologue.Savepoints {
			p.Savepoints = true
		}
	}
	t.Statements += next.Statements
	t.Commands = append(t.Commands, next.Commands...)
	if next.Writes {
		t.Writes = true
	}
	if next.Alters {
		t.Alters = true
	}
	t.Access |= next.Access
}

// MayWrite reports whether a statement may change data. It misses functions that a query calls.
func (t Text) MayWrite() bool { return t.Writes || t.Alters }

// Command is a statement that has a [Kind], such as COMMIT or SAVEPOINT.
type Command struct {
	Kind Kind
	// Name is the statement's keywords, such as "commit".
	Name string
	// Ambiguous is true if it may depend on MySQL's sql_mode whether this is a command or just text
	// inside a string literal. The scanner found it by trying a non-default mode, such as
	// NO_BACKSLASH_ESCAPES.
	Ambiguous bool
}

// Find returns the upper-case name of the first command that has any of the given kinds, or "" if
// there is none.
func (t Text) Find(kinds Kind) string {
	for _, c := range t.Commands {
		if c.Kind&kinds != 0 {
			return strings.ToUpper(c.Name)
		}
	}
	return ""
}

// Has reports whether some statement has any of the given kinds.
func (t Text) Has(kinds Kind) bool { return t.Find(kinds) != "" }

// Only reports whether the text is a single statement that has any of the given kinds.
func (t Text) Only(kinds Kind) bool { return t.Statements == 1 && t.Has(kinds) }
