// Command gormsettings compares GORM's usual handle with that of the manual, for the DSN in its
// argument. A test builds it with several versions of GORM's driver.
package main

import (
	"fmt"
	"log"
	"os"
	"time"

	"gorm.io/driver/postgres"
	"gorm.io/gorm"

	fencedpg "github.com/fenced-go/fenced/fencedstore/postgres"
)

func open(dsn string) (*gorm.DB, *fencedpg.SQLStore, error) {
	db, err := fencedpg.OpenSQL("pgx", dsn, nil)
	if err != nil {
		return nil, nil, err
	}
	store, err := fencedpg.NewSQL(db, nil) // for the Locker's Stores
	if err != nil {
		return nil, nil, err
	}
	gormDB, err := gorm.Open(postgres.New(postgres.Config{Conn: db}))
	return gormDB, store, err
}

// reading is what the settings of a handle change.
type reading struct {
	Wall  time.Time
	Query string // has the argument only in the simple protocol
}

func readBoth(config postgres.Config, params string) (usual, wrapped reading) {
	const query = "SELECT timestamptz '2030-06-01 12:00Z'::timestamp AS wall, current_query() AS query WHERE 1 = ?"
	g, err := gorm.Open(postgres.New(config))
	check(err)
	check(g.Raw(query, 1).Scan(&usual).Error)
	g, _, err = open(config.DSN + params)
	check(err)
	check(g.Raw(query, 1).Scan(&wrapped).Error)
	return usual, wrapped
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	dsn := os.Args[1]
	usual, wrapped := readBoth(postgres.Config{DSN: dsn}, "")
	shift := wrapped.Wall.Sub(usual.Wall)
	usual, wrapped = readBoth(postgres.Config{DSN: dsn, PreferSimpleProtocol: true}, "&default_query_exec_mode=simple_protocol")
	_, _ = fmt.Fprintf(os.Stdout, "shift: %v, same simple protocol: %v\n", shift, wrapped.Query == usual.Query)
}
