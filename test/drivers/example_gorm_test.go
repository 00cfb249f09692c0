package drivers_test

import (
	"context"
	"database/sql"
	"regexp"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/stdlib"
	"gorm.io/driver/postgres"
	"gorm.io/gorm"

	fencedpg "github.com/fenced-go/fenced/fencedstore/postgres"
)

// openGuardedGORM replaces gorm.Open(postgres.New(config), opts...). In place of postgres.Open(dsn),
// pass postgres.Config{DSN: dsn}. Give the returned sql.DB to fencedpg.NewSQL.
//
// It needs gorm.io/driver/postgres 1.6.1 or newer. Do not adapt it to a driver before 1.6.0: that
// reads timestamp columns as UTC, so this helper would shift your times. Use fencedpg.OpenSQL there.
func openGuardedGORM(config postgres.Config, opts ...gorm.Option) (*gorm.DB, *sql.DB, error) {
	db, err := openSQLForGORM(config)
	if err != nil {
		return nil, nil, err
	}
	config.Conn = db // keep the other fields: AutoMigrate reads DriverName
	gormDB, err := gorm.Open(postgres.New(config), opts...)
	if err != nil {
		_ = db.Close()
		return nil, nil, err
	}
	return gormDB, db, nil
}

// gormTimeZone is the pattern with which GORM finds the time zone in a DSN.
var gormTimeZone = regexp.MustCompile("(?:time_zone|TimeZone|timezone)=(.*?)(?:$|&| )")

// openSQLForGORM opens a wrapped handle, with the set-up that GORM skips if config has a Conn.
func openSQLForGORM(config postgres.Config) (*sql.DB, error) {
	if config.DriverName != "" {
		return fencedpg.OpenSQL(config.DriverName, config.DSN, nil)
	}
	pgxConfig, err := pgx.ParseConfig(config.DSN)
	if err != nil {
		return nil, err
	}
	if config.PreferSimpleProtocol {
		pgxConfig.DefaultQueryExecMode = pgx.QueryExecModeSimpleProtocol
	}
	options := slices.Clone(config.OptionOpenDB)
	if match := gormTimeZone.FindStringSubmatch(config.DSN); match != nil {
		zone, err := time.LoadLocation(match[1])
		if err != nil {
			return nil, err
		}
		pgxConfig.RuntimeParams["timezone"] = match[1]
		options = append(options, readTimestampsIn(zone))
	}
	connector, err := fencedpg.NewConnector(stdlib.GetConnector(*pgxConfig, options...), nil)
	if err != nil {
		return nil, err
	}
	return sql.OpenDB(connector), nil
}

// readTimestampsIn makes pgx read timestamp columns as times in zone, not in UTC.
func readTimestampsIn(zone *time.Location) stdlib.OptionOpenDB {
	return stdlib.OptionAfterConnect(func(_ context.Context, conn *pgx.Conn) error {
		codec := &pgtype.TimestampCodec{ScanLocation: zone}
		conn.TypeMap().RegisterType(&pgtype.Type{Name: "timestamp", OID: pgtype.TimestampOID, Codec: codec})
		return nil
	})
}
