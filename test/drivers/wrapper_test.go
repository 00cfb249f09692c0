package drivers_test

import (
	"testing"

	_ "github.com/uptrace/bun/driver/pgdriver" // registers the driver "pg"

	"github.com/fenced-go/fenced/internal/testenv/wrappertest"
)

var (
	libpq    = wrappertest.Driver{Name: "postgres", MultipleResultSets: true}
	pgdriver = wrappertest.Driver{Name: "pg"}

	sqlDrivers = []wrappertest.Driver{wrappertest.Pgx, libpq, pgdriver}
	allClients = append([]wrappertest.Driver{wrappertest.Repo}, sqlDrivers...)
)

// The root module runs the same suite with pgx.
func TestWrappersOnLibpq(t *testing.T) {
	t.Parallel()
	wrappertest.Run(t, libpq)
}

func TestWrappersOnPgdriver(t *testing.T) {
	t.Parallel()
	wrappertest.Run(t, pgdriver)
}

func forClients(t *testing.T, clients []wrappertest.Driver, test func(w wrappertest.Client)) {
	t.Helper()
	for _, client := range clients {
		t.Run(client.Name, func(t *testing.T) {
			t.Parallel()
			test(wrappertest.Open(t, client, database(t), false))
		})
	}
}
