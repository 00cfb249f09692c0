package migrate_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/migrations"
	"github.com/fenced-go/fenced/migrations/migrate"
)

func TestUpRefusesVersionsThatWereOnlyRecorded(t *testing.T) {
	t.Parallel()
	server := testenv.SharedPostgres(t)
	newest := len(sqlFiles(t))
	for _, c := range []struct{ installed, recorded int }{{0, newest}, {8, newest}, {0, 9}, {8, 9}} {
		installed := c.installed
		name := server.NewDatabase(t)
		db := open(t, server.DirectURL(name))
		if installed == 0 {
			mustUp(t, server.DirectURL(name))
			down(t, db) // leaves only the version table
		} else {
			server.Do(t, name, concat(t, migrations.UpFS(), "0000[1-8]*"))
		}
		const record = "INSERT INTO %s (version_id, is_applied) SELECT generate_series(%d, %d), true"
		server.Do(t, name, fmt.Sprintf(record, migrations.TableName, installed+1, c.recorded))

		_, err := migrate.Up(t.Context(), db)
		if want := fmt.Sprintf("migration %d is recorded but not applied", installed+1); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want that %s", err, want)
		}
		server.Do(t, name, migrations.UpSQL()) // the remedy that the error recommends
		mustUp(t, server.DirectURL(name))
	}
}
