// Package sqlscan finds out what a text of Postgres SQL does to its transaction. It splits
// statements as the server does, and classifies each by its keywords.
package sqlscan

import "strings"

// Kind is a set of statement classes. Ordinary statements are in none.
type Kind uint8

const (
	// Begin opens a transaction block.
	Begin Kind = 1 << iota
	// End commits, rolls back or prepares the transaction, with or without AND CHAIN.
	End
	// Savepoint sets, releases or rolls back to a savepoint.
	Savepoint
	// MayCommit can commit by itself unless it runs in a transaction block, as CALL can.
	MayCommit
	// Standalone cannot run in a transaction block, as VACUUM cannot.
	Standalone
	// ClientCopy is a COPY from or to the client.
	ClientCopy
	// SetTransaction is SET TRANSACTION, which has to precede the first query.
	SetTransaction
)

// Text describes a text of zero or more statements.
type Text struct {
	// Statements counts the statements that are not empty.
	Statements int
	// Unterminated says that the text ends inside a string, a quoted name or a comment.
	Unterminated bool
	// InBlock says that the last Begin or End statement leaves a transaction block open.
	InBlock bool

	special []command
}

type command struct {
	kind Kind
	name string
}

// Find returns the keywords of the first statement of one of kinds, such as "COMMIT", or ""
// if there is none.
func (t Text) Find(kinds Kind) string {
	for _, c := range t.special {
		if c.kind&kinds != 0 {
			return strings.ToUpper(c.name)
		}
	}
	return ""
}

// Has reports whether the text has a statement of one of kinds.
func (t Text) Has(kinds Kind) bool { return t.Find(kinds) != "" }

// Only reports whether the text is a single statement of one of kinds.
func (t Text) Only(kinds Kind) bool { return t.Statements == 1 && t.Has(kinds) }

// Scan describes sql, read with standard_conforming_strings on. If that leaves a string
// unterminated, only a server with the setting off can run it, and it is read that way.
func Scan(sql string) Text {
	t := scan(lexer{rest: sql})
	if t.Unterminated {
		t = scan(lexer{rest: sql, legacyStrings: true})
		t.Unterminated = true
	}
	return t
}

// Classify is Scan for callers that do not need Unterminated. Of a single ordinary
// statement it reads only the first words.
func Classify(sql string) Text {
	if !strings.Contains(sql, ";") {
		first := (&lexer{rest: sql}).next()
		for _, ordinary := range [...]string{"select", "insert", "update", "delete", "with"} {
			if strings.EqualFold(first, ordinary) {
				return Text{Statements: 1}
			}
		}
	}
	return Scan(sql)
}

func scan(l lexer) Text {
	var t Text
	for l.rest != "" {
		s := readStatement(&l)
		if s.head[0] == "" {
			continue
		}
		t.Statements++
		c := s.classify()
		if c.kind != 0 {
			t.special = append(t.special, c)
		}
		if c.kind&(Begin|End) != 0 {
			t.InBlock = c.kind == Begin || s.chain
		}
	}
	t.Unterminated = l.open
	return t
}

// statement holds the words of a statement that decide its class.
type statement struct {
	head         [4]string // the first tokens, in lower case
	concurrently bool
	chain        bool // AND CHAIN
	client       bool // FROM or TO, then STDIN or STDOUT: the server accepts every pairing
}

// readStatement reads up to and including the semicolon that ends a statement.
func readStatement(l *lexer) statement {
	var s statement
	is := strings.EqualFold
	depth := 0
	for i, prev, token := 0, "", l.next(); token != "" && token != ";"; i, prev, token = i+1, token, l.next() {
		if i < len(s.head) {
			s.head[i] = strings.ToLower(token)
		}
		switch {
		case token == "(":
			depth++
		case token == ")":
			depth--
		case depth > 0:
		case is(prev, "begin") && is(token, "atomic") && s.createsRoutine():
			skipRoutineBody(l)
		default:
			s.note(prev, token)
		}
	}
	return s
}

func (s *statement) note(prev, token string) {
	is := strings.EqualFold
	s.concurrently = s.concurrently || is(token, "concurrently")
	s.chain = s.chain || is(prev, "and") && is(token, "chain")
	s.client = s.client || (is(prev, "from") || is(prev, "to")) && (is(token, "stdin") || is(token, "stdout"))
}

func (s *statement) createsRoutine() bool {
	object := s.head[1]
	if object == "or" { // OR REPLACE
		object = s.head[3]
	}
	return s.head[0] == "create" && (object == "function" || object == "procedure")
}

// skipRoutineBody skips the statements after BEGIN ATOMIC, and their END. Unlike the END of
// a CASE, that stands where a statement would start.
func skipRoutineBody(l *lexer) {
	for prev, token := ";", l.next(); token != ""; prev, token = token, l.next() {
		if prev == ";" && strings.EqualFold(token, "end") {
			return
		}
	}
}

// kinds classifies statements by their first two words or, failing that, their first.
// Commands of which only some forms are Standalone are MayCommit: the server refuses those.
var kinds = map[[2]string]Kind{
	{"begin"}: Begin, {"start"}: Begin,
	{"commit"}: End, {"end"}: End, {"rollback"}: End, {"abort"}: End, {"prepare", "transaction"}: End,
	{"savepoint"}: Savepoint, {"release"}: Savepoint,
	{"set", "transaction"}: SetTransaction,

	{"call"}: MayCommit, {"do"}: MayCommit, {"analyze"}: MayCommit, {"analyse"}: MayCommit,
	{"cluster"}: MayCommit, {"reindex"}: MayCommit, {"discard"}: MayCommit,
	{"alter", "database"}: MayCommit, {"alter", "tablespace"}: MayCommit,
	{"create", "subscription"}: MayCommit, {"alter", "subscription"}: MayCommit, {"drop", "subscription"}: MayCommit,

	{"vacuum"}: Standalone, {"alter", "system"}: Standalone,
	{"commit", "prepared"}: Standalone, {"rollback", "prepared"}: Standalone,
	{"create", "database"}: Standalone, {"drop", "database"}: Standalone,
	{"create", "tablespace"}: Standalone, {"drop", "tablespace"}: Standalone,
}

func (s *statement) classify() command {
	first, second := s.head[0], s.head[1]
	switch first {
	case "rollback":
		if second == "to" || s.head[2] == "to" { // ROLLBACK [WORK | TRANSACTION] TO
			return command{Savepoint, first}
		}
	case "copy":
		if s.client {
			return command{ClientCopy, first}
		}
	case "create", "alter", "drop", "reindex":
		if s.concurrently {
			return command{Standalone, first + " concurrently"}
		}
	}
	if kind, ok := kinds[[2]string{first, second}]; ok && second != "" {
		return command{kind, first + " " + second}
	}
	return command{kinds[[2]string{first}], first}
}
