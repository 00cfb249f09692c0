//go:build v3

package main

import (
	"bytes"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	_ "github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/filestore"
	"github.com/fenced-go/fenced/fencedstore/mysql"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/fencedstore/redisstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat"
	"github.com/fenced-go/fenced/migrations/mysql/migrate"
)

func init() {
	later["ticket"] = writeTicket
	later["file-floor"] = writeFileFloor
	later["redis-floor"] = writeRedisFloor
	later["schema-9"] = writeSchema9
	later["mysql"] = writeMySQL
	later["guard-mysql"] = guardMySQL
	later["write-protected-mysql"] = writeProtectedMySQL
	later["s3-lineage"] = writeLineage
}

// claimID claims one fence of the resource name.
func claimID(store fencedstore.Claimer, name string, id int64) fencedstore.Fence {
	fences[name] = fencedstore.Fence{Resource: name, ID: id, Holder: fencedstore.NewHolder()}
	check(store.Claim(ctx, fences[name]))
	return fences[name]
}

// writeTicket hands a set of two locks over, and leaves its ticket in the key "ticket".
func writeTicket(args []string) {
	set := must(must(newLocker(args[0])).AcquireMany(ctx, []string{resource, "other"}, nil))
	for _, f := range set.Fences() {
		fences[f.Resource] = f
	}
	ticket := must(set.HandOver(ctx, time.Hour))
	check(redis.NewClient(&redis.Options{Addr: args[0]}).Set(ctx, "ticket", ticket.Text(), 0).Err())
}

// writeFileFloor forgets a resource in an empty directory.
func writeFileFloor(args []string) {
	store := must(filestore.Open(args[0], nil))
	claimID(store, "forgotten", 50)
	yesterday := time.Now().Add(-24 * time.Hour)
	check(filepath.WalkDir(args[0], func(path string, _ fs.DirEntry, err error) error {
		check(err)
		return os.Chtimes(path, yesterday, yesterday)
	}))
	wantOne(store.Forget(ctx, time.Hour, &filestore.ForgetOptions{OneCounter: true}))
}

// writeRedisFloor forgets a resource, and leaves the resource "idle" with a claim of yesterday.
func writeRedisFloor(args []string) {
	rdb := redis.NewClient(&redis.Options{Addr: args[0]})
	store := must(redisstore.New(rdb, nil))
	claimYesterday := func(name string, id int64) {
		claimID(store, name, id)
		check(rdb.HIncrBy(ctx, "fencedstore:{"+name+"}:"+name, "claimed", -24*60*60).Err())
	}
	claimYesterday("forgotten", 50)
	wantOne(store.Forget(ctx, time.Hour, &redisstore.ForgetOptions{OneCounter: true}))
	claimYesterday("idle", 60)
}

// writeSchema9 adds a table that exempts inserts, and a mark of yesterday's rehearsal, to the data of writePostgres.
func writeSchema9(args []string) {
	pool := must(pgxpool.New(ctx, args[0]))
	must(pool.Exec(ctx, "CREATE TABLE signup (tenant text, n int)"))
	check(postgres.ProtectBy(ctx, pool, "signup", "tenant", "tenant/", &postgres.ProtectOptions{ExemptInserts: true}))
	scratch := claimID(must(postgres.New(pool, nil)), "rehearsal-0123456789abcdef/canary", 9000)
	must(pool.Exec(ctx, "UPDATE fencedstore.fence SET claimed_at = now() - interval '1 day' WHERE resource = $1", scratch.Resource))
}

// writeMySQL leaves a mark, a floor and a row.
func writeMySQL(args []string) {
	db := must(mysql.OpenSQL("mysql", args[0], nil))
	must(migrate.Up(ctx, db))
	store := must(mysql.NewSQL(db, nil))
	claimID(store, "forgotten", 50)
	must(db.ExecContext(ctx, "UPDATE fenced_marks SET claimed_at = claimed_at - INTERVAL 1 DAY"))
	wantOne(store.Forget(ctx, time.Hour, &mysql.ForgetOptions{OneCounter: true}))

	must(db.ExecContext(ctx, "CREATE TABLE stock (n int)"))
	must(db.ExecContext(fencedstore.NewContext(ctx, claim(store, "stock", resource)), "INSERT INTO stock VALUES (7)"))
}

// guardMySQL claims fence 200 of a resource, and prints the ID of a connection with a guarded
// transaction. The transaction stays open until the end of standard input.
func guardMySQL(args []string) {
	db := must(mysql.OpenSQL("mysql", args[0], &mysql.ConnectorOptions{IdleTimeout: time.Hour}))
	f := claimID(must(mysql.NewSQL(db, nil)), args[1], 200)
	tx := must(db.BeginTx(fencedstore.NewContext(ctx, f), nil))
	var id int64
	check(tx.QueryRow("SELECT CONNECTION_ID()").Scan(&id))
	fmt.Println(id)
	must(io.Copy(io.Discard, os.Stdin))
}

// writeProtectedMySQL increments the stock without a fence, which must fail, and then with one.
func writeProtectedMySQL(args []string) {
	const increment = "UPDATE stock SET n = n + 1"
	db := must(mysql.OpenSQL("mysql", args[0], nil))
	f := claimID(must(mysql.NewSQL(db, nil)), "protected", 200)
	if _, err := db.ExecContext(ctx, increment); err == nil {
		panic("a write without a fence was accepted")
	}
	must(db.ExecContext(fencedstore.NewContext(ctx, f), increment))
}

// writeLineage leaves two resources whose registers have lost the value "lost". Only the register's
// field with the resource's name shows that loss.
func writeLineage(args []string) {
	client, bucket := newS3Client(args[0], args[2], args[3]), &args[1]
	open := func() *s3compat.Store { return must(s3compat.Open(ctx, client, *bucket, nil)) }
	before, after := open(), open()
	putLost := func(name string) {
		check(before.Put(ctx, claimID(before, name, 101), "lost", strings.NewReader(strings.Repeat("value", 20_000)), nil))
	}

	putLost("origin")
	must(client.DeleteObject(ctx, &s3.DeleteObjectInput{Bucket: bucket, Key: new("fenced/origin/register")}))

	key := new("fenced/takeovers/register")
	claimID(before, "takeovers", 100)
	backup := must(io.ReadAll(must(client.GetObject(ctx, &s3.GetObjectInput{Bucket: bucket, Key: key})).Body))
	putLost("takeovers")
	must(client.PutObject(ctx, &s3.PutObjectInput{Bucket: bucket, Key: key, Body: bytes.NewReader(backup)}))

	for _, name := range []string{"origin", "takeovers"} {
		f := claimID(after, name, 102)
		for i := range 3 { // pass the version that wrote the lost value
			check(after.Put(ctx, f, fmt.Sprint(i), strings.NewReader("inline"), nil))
		}
	}
}

func wantOne(forgotten int64, err error) {
	if must(forgotten, err) != 1 {
		panic(fmt.Sprint("forgot ", forgotten, " resources, want 1"))
	}
}
