package programs_test

import (
	"database/sql"
	"fmt"
	"slices"
	"testing"

	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/internal/testenv/mysqlparity"
	"github.com/fenced-go/fenced/internal/testenv/parity"
	"github.com/fenced-go/fenced/internal/testenv/wrappertest"
)

// TestOperations checks that the wrapper returns the same results as the bare driver, down to
// column types and error types. It runs random sequences of package parity's operations under one
// valid lock.
func TestOperations(t *testing.T) {
	for name, driver := range map[string]wrappertest.Driver{
		"repo": wrappertest.Repo, "repo2": wrappertest.Repo2, "pgx": wrappertest.Pgx, "pgx2": wrappertest.Pgx2,
		"pq": {Name: "postgres"}, "pgdriver": {Name: "pg"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			wrappertest.ForComparisons(t, driver, func(t *testing.T, c *parity.Comparison, _ bool) {
				t.Helper()
				searchOperations(t, c, func(d dice) [][]parity.Step { return drawOperations(d, wrappertest.OperationsOf(driver)) })
			})
		})
	}
	for i, params := range mysqlparity.Params {
		t.Run(fmt.Sprint("mysql-", i), func(t *testing.T) {
			t.Parallel()
			searchOperations(t, mysqlparity.NewComparison(t, testenv.SharedMySQL(t), params), func(d dice) [][]parity.Step {
				return append(drawOperations(d, parity.Operations), drawTags(d), drawTags(d), drawTags(d))
			})
		})
	}
}

func searchOperations(t *testing.T, c *parity.Comparison, draw func(dice) [][]parity.Step) {
	t.Helper()
	check := func(operations [][]parity.Step) failure {
		steps := slices.Concat(operations...)
		for _, s := range steps {
			if s.Kind == parity.BeginStep {
				steps = append(steps, parity.Commit)
			}
		}
		if difference := c.FirstDifference(t, steps); difference != "" {
			return failure{symptom: "promise 4: an operation differs", trace: fmt.Sprint(steps, "\n", difference)}
		}
		return failure{}
	}
	search(t, 20, draw, check, shorter)
}

// controlSteps are the transaction and savepoint commands that go between the random operations.
var controlSteps = []parity.Step{
	parity.Begin, parity.Begin, parity.BeginAt(sql.LevelRepeatableRead, false), parity.BeginAt(sql.LevelSerializable, false),
	parity.Commit, parity.Commit, parity.Commit, parity.Rollback, parity.Rollback,
	parity.Exec("SAVEPOINT a"), parity.Exec("ROLLBACK TO a"), parity.Exec("RELEASE SAVEPOINT a"),
}

func drawOperations(d dice, from []parity.Operation) (operations [][]parity.Step) {
	for range 8 {
		operations = append(operations, some(d, 2, pick(d, controlSteps...)))
		if op := pick(d, from...); !op.IsAlone {
			operations = append(operations, op.Steps)
		}
	}
	return operations
}

// drawTags returns random steps on the MySQL table "tag": a single statement, then a transaction.
func drawTags(d dice) []parity.Step {
	steps := []parity.Step{parity.Commit, pick(d, parity.Pin, parity.Unpin), drawTagStatement(d), parity.BeginAt(pick(d, levels...), d.oneIn(6))}
	for range d.IntN(6) {
		command := pick(d, "SAVEPOINT", "SAVEPOINT", "ROLLBACK TO", "RELEASE SAVEPOINT")
		steps = append(steps, drawTagStatement(d), parity.Exec(command+pick(d, " s0", " s1")))
	}
	return append(steps, pick(d, parity.Commit, parity.Commit, parity.Rollback))
}

func drawTagStatement(d dice) parity.Step {
	name := string(rune('a' + d.IntN(8)))
	n := d.IntN(4)
	s := pick(d,
		parity.Exec("INSERT INTO tag (name, n) VALUES (?, ?)", name, n),
		parity.Exec("INSERT INTO tag (name, n) VALUES (?, ?) ON DUPLICATE KEY UPDATE n = n + 1", name, uint64(n)),
		parity.Exec("REPLACE INTO tag (name) VALUES ('"+name+"')"),
		parity.Exec("UPDATE tag SET n = ? WHERE name <= ?", n, name),
		parity.Exec("UPDATE tag SET n = NULL WHERE name = ?", name),
		parity.Exec("DELETE FROM tag WHERE name = ?", name),
		parity.Query("SELECT * FROM tag WHERE n >= ? ORDER BY id", n),
		parity.Query("SELECT name, n / 3 FROM tag ORDER BY id FOR UPDATE"),
		parity.Query("SELECT missing FROM tag"),
		parity.Query("SELECT ?, ?", name),
	)
	s.MaxRows = d.IntN(3)
	s.OneSet = d.oneIn(2)
	return pick(d, s.Ways()...)
}
