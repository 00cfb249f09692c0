package programs_test

// statement is SQL that a program can send. In a write, "?" stands for the new row's ID. In a read,
// it stands for the first row ID of this run.
type statement struct {
	text      string
	traits    trait
	savepoint string
}

// trait is a set of flags that describe a statement. Traits are declared, not parsed from the SQL,
// so that the checks do not share bugs with fenced's SQL scanners.
type trait uint

const (
	writes      trait = 1 << iota // inserts its row
	protected                     // writes to a table that requires lock A's fence
	shows                         // returns rows
	saves                         // sets its savepoint
	undoes                        // rolls back to its savepoint
	forgets                       // releases its savepoint
	endsTx                        // ends the transaction on the server
	refused                       // the wrapper must refuse it under a fence
	needsTx                       // is skipped outside a transaction
	setsMode                      // SET TRANSACTION, in any spelling
	raisesLevel                   // raises the isolation level to repeatable read or higher
	readOnly                      // makes the transaction read-only
	resets                        // clears the transaction's settings
	commitsLate                   // outside a transaction, a Repo commits it only at Rows.Close
	asks                          // asks about the previous statement
)

func (st *statement) is(traits trait) bool { return st.traits&traits != 0 }

var (
	write = &statement{text: "insert into entry values (?)", traits: writes}
	read  = &statement{text: "select id from entry where id >= ? order by id", traits: shows}
)

// A topic is a group of statements that are likely to interact.
type topic []*statement

var savepoints = topic{
	{"savepoint a", saves, "a"},
	{"rollback to a", undoes, "a"},
	{"release savepoint a", forgets, "a"},
	{"savepoint b", saves, "b"},
	{"rollback to savepoint b", undoes, "b"},
}

var commonTopics = []topic{
	savepoints,
	savepoints,
	{
		{text: "insert into entry values (?) returning id", traits: writes},
		{text: "select put(?)", traits: writes},
		{text: "select id from entry where id >= ? order by id for update", traits: shows},
		{text: "select 1", traits: shows},
	},
	{
		{text: "insert into {protected} values (?, '{A}')", traits: writes | protected},
	},
	{
		{text: "insert into entry values (0)"}, // a duplicate key
		{text: "select id from missing"},
	},
	{
		{text: "commit", traits: endsTx | refused | needsTx},
		{text: "rollback", traits: endsTx | refused | needsTx},
		{text: "commit and chain", traits: endsTx | refused | needsTx},
	},
}

var postgresTopics = []topic{
	{
		{text: "set transaction isolation level repeatable read", traits: setsMode | raisesLevel},
		{text: "set transaction isolation level serializable", traits: setsMode | raisesLevel},
		{text: "set transaction isolation level read committed", traits: setsMode},
		{text: "show transaction_isolation", traits: shows},
	},
	{
		{text: "set transaction read only", traits: setsMode | readOnly},
		{text: "set transaction read write", traits: setsMode},
		{text: "set local transaction_read_only = 'on'", traits: setsMode | readOnly},
		{text: "show transaction_read_only", traits: shows},
	},
	{
		{text: "lock table entry in row exclusive mode", traits: needsTx},
		{text: "lock table missing", traits: needsTx},
		{text: "set local work_mem = '5MB'"},
		{text: "show work_mem", traits: shows},
	},
	{
		{text: "call adds(?)", traits: writes | commitsLate},
		{text: "insert into deferred values (1), (1)"}, // fails at the commit
		{text: "set constraints all immediate"},
		{text: "select 1 / (2 - n) from generate_series(1, 2) n", traits: shows}, // fails at its second row
	},
	{
		{text: "begin", traits: needsTx},
		{text: "reset all", traits: resets},
		{text: "notify news"},
		{text: "set local work_mem = 'bad'"},
	},
}

var mysqlTopics = []topic{
	{
		{"call saves()", saves | refused, "a"},
		{"/*!50000 savepoint a */", saves | refused, "a"},
		{"execute immediate 'rollback to a'", undoes | refused, "a"},
		{text: "call adds(?)", traits: writes | refused},
	},
	{
		// Another session has locked this row. The resulting error rolls back the whole
		// transaction, as a deadlock would.
		{text: "select id from locked for update nowait", traits: endsTx},
		{text: "drop table if exists missing", traits: endsTx | refused},
		{text: "begin", traits: endsTx | refused | needsTx},
	},
	{
		{text: "set @v = 1"},
		{text: "set @v = put(?)", traits: writes},
		{text: "select row_count() is null", traits: shows | asks},
		{text: "drop temporary table if exists scratch"},
		{text: "select count(*) from aria", traits: shows}, // Aria tables do not support savepoints
	},
}

// The bare driver sends no fence, so it writes to the table "unprotected" instead of "protected".
const (
	commonSchema = `
create table entry (id bigint primary key);
insert into entry values (0);
create table protected (id bigint primary key, owner varchar(64) not null);
create table unprotected (id bigint primary key, owner varchar(64) not null);`
	postgresSchema = commonSchema + `
select fencedstore.protect_by('protected', 'owner', 'lock/');
create table deferred (id int unique deferrable initially deferred);
create function put(n bigint) returns int language sql as 'insert into entry values (n) returning 1';
create procedure adds(n bigint) language sql as 'insert into entry values (n)';`
	mysqlSchema = commonSchema + `
create table locked (id int primary key) select 1 id;
create table aria (id int) engine = Aria;
create function put(n bigint) returns int begin insert into entry values (n); return 1; end;
create procedure adds(n bigint) insert into entry values (n);
create procedure saves() savepoint a;`
)
