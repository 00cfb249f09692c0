package migrate_test

import (
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/fenced-go/fenced/migrations"
)

func TestSchemaFileMatchesTheMigrations(t *testing.T) {
	t.Parallel()
	for _, difference := range schemaDifferences(readSchemaFile(t)) {
		t.Errorf("docs/schema.sql: %s", difference)
	}
}

func TestSchemaComparisonIgnoresOnlyCommentsAndSpace(t *testing.T) {
	t.Parallel()
	const view = "CREATE VIEW fencedstore.old_rows AS SELECT WHERE false;"
	schema := readSchemaFile(t)
	for name, c := range map[string]struct{ old, replacement, want string }{
		"comment":             {"RETURN p_fence;", "RETURN -- it's $$; 'a'\n p_fence;", ""},
		"white space":         {"RETURN p_fence;", "RETURN\n\tp_fence ;", ""},
		"changed operator":    {"v_mark >= p_fence", "v_mark > p_fence", "FUNCTION fencedstore.claim differs"},
		"split operator":      {"v_mark >= p_fence", "v_mark > = p_fence", "FUNCTION fencedstore.claim differs"},
		"commented-out code":  {"RETURN p_fence;", "-- RETURN p_fence;", "FUNCTION fencedstore.claim differs"},
		"changed column":      {"done_at timestamptz NOT NULL", "done_at timestamptz", "TABLE fencedstore.once differs"},
		"older definition":    {"'SELECT 10'", "'SELECT 9'", "FUNCTION fencedstore.version differs"},
		"space in a string":   {"claim needs READ", "claim  needs READ", "FUNCTION fencedstore.claim differs"},
		"dashes in a string":  {"--no-pgoptions there", "--no-pgoptions here", "FUNCTION fencedstore.refuse differs"},
		"dollar-quoted text":  {"-- the rows of a TRUNCATE", "-- a TRUNCATE", "FUNCTION fencedstore.by_column differs"},
		"missing object":      {view, "", "VIEW fencedstore.old_rows is missing"},
		"repeated object":     {view, view + view, "VIEW fencedstore.old_rows is repeated"},
		"extra object":        {view, view + "CREATE TABLE extra ();", "TABLE extra is in no migration"},
		"extra statement":     {view, view + "COMMIT;", "COMMIT is in no migration"},
		"unterminated ending": {schema, schema + "COMMIT", "COMMIT is in no migration"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if !strings.Contains(schema, c.old) {
				t.Fatalf("the file lacks %q", c.old)
			}
			differences := schemaDifferences(strings.Replace(schema, c.old, c.replacement, 1))
			got, _, _ := strings.Cut(strings.Join(differences, "; "), ":")
			if got != c.want {
				t.Errorf("got %q, want %q", differences, c.want)
			}
		})
	}
}

// The comparison of texts knows only CREATE statements. This test also notices if a migration
// changes an object in another way, such as with ALTER TABLE.
func TestSchemaFileDefinesWhatTheMigrationsInstall(t *testing.T) {
	t.Parallel()
	newDatabase := localDatabases(t)
	tokensAfter := func(script string) []string {
		url := newDatabase()
		mustExec(t, open(t, url), script)
		return sqlTokens(dump(t, url, "--schema-only", "--no-privileges"))
	}
	got := tokensAfter("CREATE SCHEMA fencedstore;\n" + readSchemaFile(t))
	want := tokensAfter(migrations.UpSQL() + "DROP TABLE " + migrations.TableName)
	if !slices.Equal(got, want) {
		t.Errorf("the dumps differ: %s", firstDifference(got, want))
	}
}

func FuzzSQLTokensLoseOnlyCommentsAndSpace(f *testing.F) {
	f.Add(`SELECT 'it''s', E'\'', "a b", $f$ x $f$ <= $$;`)
	f.Add("'unterminated")
	withoutSpace := strings.NewReplacer(" ", "", "\t", "", "\n", "", "\f", "", "\r", "").Replace
	f.Fuzz(func(t *testing.T, sql string) {
		if strings.Contains(sql, "--") {
			return
		}
		got := withoutSpace(strings.Join(sqlTokens(sql), ""))
		if want := withoutSpace(sql); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}

func readSchemaFile(t *testing.T) string {
	t.Helper()
	text, err := os.ReadFile("../../docs/schema.sql")
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// schemaDifferences compares each statement of schema with the newest definition of the same object
// in the migrations, and describes every difference.
func schemaDifferences(schema string) []string {
	newest := newestDefinitions()
	seen := map[string]bool{}
	var differences []string
	for _, got := range sqlStatements(schema) {
		name := objectName(got)
		want, exists := newest[name]
		switch {
		case !exists:
			differences = append(differences, name+" is in no migration")
		case seen[name]:
			differences = append(differences, name+" is repeated")
		case !slices.Equal(got, want):
			differences = append(differences, name+" differs: "+firstDifference(got, want))
		}
		seen[name] = true
	}
	for _, name := range slices.Sorted(maps.Keys(newest)) {
		if !seen[name] {
			differences = append(differences, name+" is missing")
		}
	}
	return differences
}

// newestDefinitions returns the last CREATE statement of each object in the migrations, by name.
func newestDefinitions() map[string][]string {
	definitions := map[string][]string{}
	upSQL := strings.ReplaceAll(migrations.UpSQL(), "\nCREATE OR REPLACE ", "\nCREATE ")
	for _, statement := range sqlStatements(upSQL) {
		if statement[0] == "CREATE" {
			definitions[objectName(statement)] = statement
		}
	}
	return definitions
}

// objectName returns the kind and name of the object that statement creates, such as "TABLE
// fencedstore.fence". For an index, which may have no name, and for a statement other than CREATE,
// it returns the whole statement.
func objectName(statement []string) string {
	isNamed := len(statement) >= 3 && statement[0] == "CREATE" && statement[1] != "INDEX"
	if isNamed {
		return statement[1] + " " + statement[2]
	}
	return strings.Join(statement, " ")
}

// firstDifference quotes both lists of tokens around the first position at which they differ.
func firstDifference(got, want []string) string {
	i := 0
	for i < min(len(got), len(want)) && got[i] == want[i] {
		i++
	}
	excerpt := func(tokens []string) string {
		return strings.Join(tokens[max(i-6, 0):min(i+6, len(tokens))], " ")
	}
	return fmt.Sprintf("got %q, want %q", excerpt(got), excerpt(want))
}

// sqlStatements returns the tokens of each statement. A semicolon between two "$$" belongs to a
// function's body, and does not end the statement.
func sqlStatements(sql string) [][]string {
	statements := [][]string{nil}
	inBody := false
	for _, token := range sqlTokens(sql) {
		if token == "$$" {
			inBody = !inBody
		}
		if token == ";" && !inBody {
			statements = append(statements, nil)
			continue
		}
		last := len(statements) - 1
		statements[last] = append(statements[last], token)
	}
	return slices.DeleteFunc(statements, func(tokens []string) bool { return len(tokens) == 0 })
}

// sqlToken matches one token of the SQL in the migrations. A function's body is code, so "$$" is a
// token of its own. The template between two "$f$" is a string literal, and must match exactly.
var sqlToken = regexp.MustCompile(`(?s)` + strings.Join([]string{
	`--[^\n]*`,
	`E'(?:[^'\\]|\\.|'')*'`,
	`'(?:[^']|'')*'`,
	`"[^"]*"`,
	`\$f\$.*?\$f\$`,
	`\$\$`,
	`[\w.]+`,
	`[<>=!~:|]+`,
	`\S`,
}, "|"))

// sqlTokens returns the tokens of sql, without comments and white space.
func sqlTokens(sql string) []string {
	isComment := func(token string) bool { return strings.HasPrefix(token, "--") }
	return slices.DeleteFunc(sqlToken.FindAllString(sql, -1), isComment)
}
