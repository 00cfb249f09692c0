package fenced_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/filestore"
	"github.com/fenced-go/fenced/fencedstore/httpfence"
	"github.com/fenced-go/fenced/fencedstore/leader"
	"github.com/fenced-go/fenced/fencedstore/memstore"
	"github.com/fenced-go/fenced/fencedstore/mysql"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/fencedstore/redisstore"
	"github.com/fenced-go/fenced/fencedstore/remote"
	"github.com/fenced-go/fenced/fencedstore/s3compat"
)

// In these tests the clients of Postgres, MySQL and Redis cannot connect, so a call that sends
// anything gets an error of the wrong class.

// maxMessage is the greatest length of an error or a log line about an oversized text.
const maxMessage = 1000

var (
	oversized      = strings.Repeat("a", 1<<20)
	validFence     = fencedstore.Fence{Resource: "r", ID: 1, Holder: "h"}
	oversizedFence = fencedstore.Fence{Resource: oversized, ID: 1, Holder: "h"}
)

func TestOversizedTextGetsAShortLogLine(t *testing.T) {
	t.Parallel()
	for name, value := range map[string]any{
		"Fence":             oversizedFence,
		"LogFences":         fencedstore.LogFences(oversizedFence),
		"Format":            fmt.Sprint(oversizedFence),
		"PlaintextFindings": remote.PlaintextFindings(oversized),
	} {
		var line strings.Builder
		slog.New(slog.NewJSONHandler(&line, nil)).InfoContext(t.Context(), "test", "value", value)
		if line.Len() > maxMessage {
			t.Errorf("%s: got a line of %d bytes, want at most %d", name, line.Len(), maxMessage)
		}
	}
}

func TestTextOfLegalLengthIsQuotedWhole(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	wantQuoted := func(err error, text string) {
		t.Helper()
		if err == nil || !strings.Contains(err.Error(), text) {
			t.Errorf("got %v, want an error that quotes all %d bytes", err, len(text))
		}
	}
	f := fencedstore.Fence{Resource: oversized[:fencedstore.MaxResource], ID: 1, Holder: "h"}
	wantQuoted(memstore.New().Write(ctx, f, "k", nil), f.Resource)

	objects, err := s3compat.Open(ctx, startS3(t, "bucket"), "bucket", nil)
	check(t, err)
	key := oversized[:s3compat.MaxKey]
	wantQuoted(objects.Publish(ctx, validFence, key, strings.NewReader(""), nil), key)

	name := strings.Repeat("folder/", 584) + "invoice" // the longest name
	wantQuoted(openFiles(t).WriteFile(ctx, validFence, name, nil), name)
}

func TestOversizedTextGetsAShortErrorInLock(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	rdb := unreachableRedis(t)
	locker, err := fencedlock.New(rdb, nil)
	check(t, err)
	defer func() { _ = locker.Close() }()
	legacy := &fencedlock.Legacy{Servers: []redis.UniversalClient{rdb}, Prefix: oversized}
	work := func(context.Context, fencedstore.Fence) error { return nil }
	wantShort(t, fencedstore.ErrInvalidArgument, map[string]error{
		"Prefix":       errorOf(fencedlock.New(rdb, &fencedlock.Options{Prefix: oversized})),
		"Legacy":       errorOf(fencedlock.New(rdb, &fencedlock.Options{Legacy: legacy})),
		"Label":        locker.Do(ctx, "r", &fencedlock.AcquireOptions{Label: oversized}, work),
		"Do":           locker.Do(ctx, oversized, nil, work),
		"Elect":        locker.Elect(ctx, oversized, nil, work),
		"AcquireMany":  errorOf(locker.AcquireMany(ctx, []string{oversized, oversized}, nil)),
		"AcquireAny":   errorOf(locker.AcquireAny(ctx, []string{oversized, oversized}, nil)),
		"Inspect":      errorOf(locker.Inspect(ctx, oversized)),
		"ForceRelease": locker.ForceRelease(ctx, oversized, 1),
		"ParseTicket":  errorOf(fencedlock.ParseTicket(oversized)),
	})
}

func TestOversizedTextGetsAShortErrorInPostgres(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	config, err := pgxpool.ParseConfig("host=127.0.0.1")
	check(t, err)
	config.ConnConfig.DialFunc = refuseDial
	pool, err := pgxpool.NewWithConfig(ctx, config)
	check(t, err)
	defer pool.Close()
	store, err := postgres.New(pool, nil)
	check(t, err)
	rows, err := store.Rows(pgx.Identifier{"t"}, "id")
	check(t, err)
	wantShort(t, fencedstore.ErrInvalidArgument, map[string]error{
		"Claim":            store.Claim(ctx, oversizedFence),
		"Exec":             errorOf(store.Exec(ctx, oversizedFence, "SELECT")),
		"Repo":             errorOf(store.RepoWith(nil).Exec(fencedstore.NewContext(ctx, oversizedFence), "SELECT")),
		"Evict":            errorOf(store.Evict(ctx, oversized)),
		"Inspect":          errorOf(store.Inspect(ctx, oversized)),
		"RunOnce":          errorOf(postgres.RunOnce(ctx, pool, oversized, func(pgx.Tx) error { return nil })),
		"Protect table":    postgres.Protect(ctx, pool, oversized, "r", nil),
		"Protect resource": postgres.Protect(ctx, pool, "t", oversized, nil),
		"ProtectBy column": postgres.ProtectBy(ctx, pool, "t", oversized, "p", nil),
		"ProtectBy prefix": postgres.ProtectBy(ctx, pool, "t", "c", oversized, nil),
		"Unprotect":        postgres.Unprotect(ctx, pool, oversized, nil),
		"FenceRows":        postgres.FenceRows(ctx, pool, oversized, nil),
		"NewQueue":         errorOf(postgres.NewQueue(pool, pgx.Identifier{"public", oversized}, nil)),
		"Rows table":       errorOf(store.Rows(pgx.Identifier{oversized}, "id")),
		"Rows key":         errorOf(store.Rows(pgx.Identifier{"t"}, oversized, oversized)),
		"Update column":    errorOf(rows.Update(ctx, validFence, map[string]any{oversized: 1}, 1)),
		"OpenSQL":          errorOf(postgres.OpenSQL(oversized, "", nil)),
	})
}

func TestOversizedTextGetsAShortErrorInMySQL(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	db, err := sql.Open("mysql", "unix("+filepath.Join(t.TempDir(), "none")+")/db")
	check(t, err)
	defer func() { _ = db.Close() }()
	store, err := mysql.NewSQL(db, nil)
	check(t, err)
	wantShort(t, fencedstore.ErrInvalidArgument, map[string]error{
		"Claim":            store.Claim(ctx, oversizedFence),
		"Evict":            errorOf(store.Evict(ctx, oversized)),
		"Inspect":          errorOf(store.Inspect(ctx, oversized)),
		"Protect table":    mysql.Protect(ctx, db, oversized, "r"),
		"Protect resource": mysql.Protect(ctx, db, "t", oversized),
		"ProtectBy column": mysql.ProtectBy(ctx, db, "t", oversized, "p"),
		"ProtectBy prefix": mysql.ProtectBy(ctx, db, "t", "c", oversized),
		"Unprotect":        mysql.Unprotect(ctx, db, oversized),
		"OpenSQL":          errorOf(mysql.OpenSQL(oversized, "", nil)),
	})
}

func TestOversizedTextGetsAShortErrorInS3(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	client := startS3(t, "bucket")
	store, err := s3compat.Open(ctx, client, "bucket", nil)
	check(t, err)
	check(t, store.Claim(ctx, validFence))
	files, err := store.FS(ctx, "r")
	check(t, err)
	open := func(opts s3compat.Options) error { return errorOf(s3compat.Open(ctx, client, "bucket", &opts)) }
	body := strings.NewReader("")
	publish := func(opts s3compat.PublishOptions) error { return store.Publish(ctx, validFence, "k", body, &opts) }
	download := &s3compat.DownloadOptions{ContentDisposition: oversized}
	wantShort(t, s3compat.ErrInvalidKey, map[string]error{
		"Publish":      store.Publish(ctx, validFence, oversized, body, nil),
		"Put":          store.Put(ctx, validFence, oversized, body, nil),
		"Copy":         store.Copy(ctx, validFence, oversized, "k"),
		"Delete":       store.Delete(ctx, validFence, oversized),
		"Get":          errorOf(store.Get(ctx, "r", oversized, nil)),
		"CommitUpload": store.CommitUpload(ctx, validFence, oversized, "n", nil),
	})
	wantShort(t, fencedstore.ErrInvalidArgument, map[string]error{
		"bucket":               errorOf(s3compat.Open(ctx, client, oversized, nil)),
		"Prefix":               open(s3compat.Options{Prefix: oversized}),
		"ACL":                  open(s3compat.Options{ACL: types.ObjectCannedACL(oversized)}),
		"ServerSideEncryption": open(s3compat.Options{ServerSideEncryption: types.ServerSideEncryption(oversized)}),
		"SSEKMSKeyID":          open(s3compat.Options{SSEKMSKeyID: oversized}),
		"Claim":                store.Claim(ctx, oversizedFence),
		"List":                 errorOf(store.List(ctx, oversized, "")),
		"Put ContentType":      store.Put(ctx, validFence, "k", body, &s3compat.PutOptions{ContentType: oversized}),
		"ContentDisposition":   errorOf(store.PresignGet(ctx, "r", "k", time.Minute, download)),
		"Publish ContentType":  publish(s3compat.PublishOptions{ContentType: oversized}),
		"Publish Tagging":      publish(s3compat.PublishOptions{Tagging: &oversized}),
		"Publish Metadata":     publish(s3compat.PublishOptions{Metadata: map[string]string{oversized: "\n"}}),
	})
	wantShort(t, fs.ErrNotExist, map[string]error{"FS": errorOf(files.Open(oversized))})
	wantShort(t, fs.ErrInvalid, map[string]error{"FS, absolute": errorOf(files.Open("/" + oversized))})
}

func TestOversizedTextGetsAShortErrorInFiles(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	store := openFiles(t)
	check(t, store.Claim(ctx, validFence))
	wantShort(t, fencedstore.ErrInvalidArgument, map[string]error{
		"Open":      errorOf(filestore.Open(oversized, nil)),
		"Claim":     store.Claim(ctx, oversizedFence),
		"WriteFile": store.WriteFile(ctx, validFence, oversized, nil),
		"Remove":    store.Remove(ctx, validFence, oversized),
		"ReadFile":  errorOf(store.ReadFile(ctx, oversized)),
	})
	wantShort(t, fs.ErrNotExist, map[string]error{"FS": errorOf(store.FS().Open(oversized))})
	wantShort(t, fs.ErrInvalid, map[string]error{"FS, absolute": errorOf(store.FS().Open("/" + oversized))})
}

func TestOversizedTextGetsAShortErrorInRedis(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	rdb := unreachableRedis(t)
	store, err := redisstore.New(rdb, nil)
	check(t, err)
	cluster := redis.NewClusterClient(&redis.ClusterOptions{Dialer: refuseDial})
	defer func() { _ = cluster.Close() }()
	clusterStore, err := redisstore.New(cluster, nil)
	check(t, err)
	send := func(store *redisstore.Store, words ...any) error {
		return store.Pipelined(ctx, validFence, func(p redis.Pipeliner) error { return p.Do(ctx, words...).Err() })
	}
	wantShort(t, fencedstore.ErrInvalidArgument, map[string]error{
		"Prefix":          errorOf(redisstore.New(rdb, &redisstore.Options{Prefix: oversized})),
		"Claim":           store.Claim(ctx, oversizedFence),
		"command":         send(store, oversized),
		"the store's key": send(store, "del", redisstore.DefaultPrefix+"{"+oversized),
		"key without tag": send(clusterStore, "del", oversized),
	})
}

func TestOversizedTextGetsAShortErrorInMemory(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	store := memstore.New()
	wantShort(t, fencedstore.ErrInvalidArgument, map[string]error{
		"Claim": store.Claim(ctx, oversizedFence),
		"Write": store.Write(ctx, validFence, oversized, nil),
		"Read":  errorOf(store.Read(ctx, oversized)),
	})
}

func TestOversizedTextGetsAShortErrorInServices(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	wantShort(t, fencedstore.ErrInvalidArgument, map[string]error{
		"ParseFence": errorOf(fencedstore.ParseFence(oversized)),
		"header":     errorOf(remote.NewContext(ctx, []string{oversized})),
		"NewClaim":   errorOf(remote.NewClaim(ctx, oversizedFence, nil)),
		"claimURL":   errorOf(httpfence.NewClaimer(nil, "http://127.0.0.1/"+oversized, nil)),
		"origin":     errorOf(httpfence.NewClient(nil, "http://"+oversized)),
		"leader":     errorOf(leader.New(oversized, []fencedstore.Claimer{memstore.New()}, nil)),
	})
	wantShort(t, fencedstore.ErrNoFence, map[string]error{
		"For":  errorOf(remote.For(ctx, oversized)),
		"Only": errorOf(remote.Only(ctx, oversized)),
	})
}

// wantShort checks the class and the length of each call's error.
func wantShort(t *testing.T, want error, errs map[string]error) {
	t.Helper()
	for call, err := range errs {
		text := fmt.Sprint(err)
		if !errors.Is(err, want) || len(text) > maxMessage {
			t.Errorf("%s: got %.100q (%d bytes), want %q in at most %d bytes", call, text, len(text), want, maxMessage)
		}
	}
}

func errorOf[T any](_ T, err error) error { return err }

func refuseDial(context.Context, string, string) (net.Conn, error) {
	return nil, errors.New("the test has no server")
}

func unreachableRedis(t *testing.T) *redis.Client {
	t.Helper()
	rdb := redis.NewClient(&redis.Options{Dialer: refuseDial})
	t.Cleanup(func() { _ = rdb.Close() })
	return rdb
}

func openFiles(t *testing.T) *filestore.Store {
	t.Helper()
	store, err := filestore.Open(t.TempDir(), nil)
	if errors.Is(err, errors.ErrUnsupported) {
		t.Skip(err)
	}
	check(t, err)
	return store
}
