package main

import (
	"context"
	"errors"
	"os"
	"time"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/userinput"
)

// database is the store of --postgres or --mysql.
type database interface {
	// String names the database and its server for an operator.
	String() string
	claimer() fencedstore.Claimer
	// verify returns nil if the database accepts writes under f.
	verify(ctx context.Context, f fencedstore.Fence) error
	inspect(ctx context.Context, names ...string) ([]markView, error)
	// evict returns the IDs of the sessions that it has ended.
	evict(ctx context.Context, name string) ([]int64, error)
	raise(ctx context.Context, id int64) (raised int64, err error)
	// forget deletes one page of marks. more says that another may follow.
	forget(ctx context.Context, age time.Duration, oneCounter bool) (deleted int64, more bool, err error)
	migrateUp(ctx context.Context) ([]migrationView, error)
	migrationStatus(ctx context.Context) ([]migrationView, error)
	// check adds its findings to r. An error means that it could not finish.
	check(ctx context.Context, r *report) error
}

// markView is a resource's mark in either database, with the names of the JSON output.
type markView struct {
	ID        int64         `json:"id"`
	ClaimedAt time.Time     `json:"claimed_at,omitzero"`
	Sessions  []sessionView `json:"sessions,omitempty"`
}

// sessionView is an open transaction that a claim would wait for.
type sessionView struct {
	PID   int64     `json:"pid,omitempty"` // 0 for a prepared transaction
	State string    `json:"state,omitempty"`
	Since time.Time `json:"since,omitzero"`
	// Postgres only.
	Application string `json:"application_name,omitempty"`
	Prepared    string `json:"prepared,omitempty"`
	// MySQL only.
	User string `json:"user,omitempty"`
	Host string `json:"host,omitempty"`
}

// The servers of findings.
const (
	inPostgres = "Postgres"
	inMySQL    = "MySQL"
)

var errTwoDatabases = errors.New("both --postgres and --mysql are set, perhaps by their variables, and a call uses one database: " +
	"leave one out, as in FENCED_POSTGRES= fenced --mysql …")

func (s *servers) hasDatabase() bool { return s.postgresURL != "" || s.mysqlURL != "" }

// connectDatabase sets s.db.
func (s *servers) connectDatabase(ctx context.Context) error {
	switch {
	case !s.hasDatabase():
		return errors.New(nameDatabase("the database"))
	case s.mysqlURL == "":
		return s.connectPostgres(ctx)
	case s.postgresURL == "":
		return s.connectMySQL(ctx)
	}
	return errTwoDatabases
}

// nameDatabase says how to name a database. DATABASE_URL is never used unasked: it may be that of
// another application.
func nameDatabase(object string) string {
	if userinput.IsMySQL(os.Getenv("DATABASE_URL")) {
		return "name " + object + ` with --mysql or FENCED_MYSQL; DATABASE_URL is not read, so set FENCED_MYSQL="$DATABASE_URL"`
	}
	return "name " + object + " with --postgres or FENCED_POSTGRES, or with --mysql or FENCED_MYSQL"
}

func (r *report) checkDatabase(ctx context.Context, s *servers) {
	server := inPostgres
	if s.mysqlURL != "" {
		server = inMySQL
	}
	if !s.hasDatabase() {
		r.add(server, fencedlock.Notice, "skipped", "no database was checked", nameDatabase("it"))
		return
	}
	err := s.connectDatabase(ctx)
	if err == nil {
		err = s.db.check(ctx, r)
	}
	if err != nil {
		r.add(server, fencedlock.Critical, "connection", err.Error(), checkConnection)
	}
}

// convert maps a slice.
func convert[From, To any](values []From, fn func(From) To) []To {
	converted := make([]To, len(values))
	for i, value := range values {
		converted[i] = fn(value)
	}
	return converted
}
