package main

import (
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/migrations/migrate"
)

// writePostgres leaves marks, a floor, a table for each kind of protection, a warning, and
// a key of RunOnce.
func writePostgres(url string) {
	pool := must(pgxpool.New(ctx, url))
	must(migrate.Up(ctx, stdlib.OpenDBFromPool(pool)))
	store := must(postgres.New(pool, nil))
	must(pool.Exec(ctx, `
		CREATE TABLE stock (n int);
		CREATE TABLE invoice (tenant text, n int);
		CREATE TABLE trial (n int);
		CREATE TABLE account (id int PRIMARY KEY, n int)`))
	check(postgres.Protect(ctx, pool, "stock", "stock", nil))
	check(postgres.ProtectBy(ctx, pool, "invoice", "tenant", "tenant/", nil))
	check(postgres.Protect(ctx, pool, "trial", "trial", &postgres.ProtectOptions{WarnOnly: true}))
	check(postgres.FenceRows(ctx, pool, "account", nil))

	fences["forgotten"] = fencedstore.Fence{Resource: "forgotten", ID: 50, Holder: fencedstore.NewHolder()}
	check(store.Claim(ctx, fences["forgotten"]))
	must(pool.Exec(ctx, "UPDATE fencedstore.fence SET claimed_at = now() - interval '1 day'"))
	must(store.Forget(ctx, time.Hour, &postgres.ForgetOptions{OneCounter: true}))

	must(store.Exec(ctx, claim(store, "stock", "stock"), "INSERT INTO stock VALUES (7)"))
	must(store.Exec(ctx, claim(store, "invoice", resource), "INSERT INTO invoice VALUES ($1, 7)", strings.TrimPrefix(resource, "tenant/")))
	must(pool.Exec(ctx, "INSERT INTO trial VALUES (7)"))
	accounts := must(store.Rows(pgx.Identifier{"account"}, "id"))
	must(accounts.Upsert(ctx, claim(store, "account", "account/1"), map[string]any{"n": 7}, 1))
	must(postgres.RunOnce(ctx, pool, "done", func(pgx.Tx) error { return nil }))
}
