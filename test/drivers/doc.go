// Package drivers proves fencedstore/postgres on the drivers and ORMs that
// people use: pgx, database/sql with pgx, lib/pq and pgdriver, sqlc, sqlx, GORM, bun, ent.
// It does the same for fencedstore/mysql with sqlx and GORM.
// It has tests only. The wrappers' cases that need no ORM and no Locker are in
// internal/testenv/wrappertest, which runs here with lib/pq and pgdriver.
// docs/orms.md and docs/postgres.md show the code to copy; a test finds each
// recipe here, where it runs. generate.sh regenerates the code of sqlc and ent.
package drivers
