package runbook_test

import (
	"context"
	"database/sql"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/jackc/pgx/v5/pgxpool"
	_ "github.com/lib/pq"
	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/mysql"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/fencedstore/s3compat"
	"github.com/fenced-go/fenced/internal/testenv"
)

const insert = "INSERT INTO stock VALUES (1)"

// store is a store under test, with a proxy for injecting faults and a function that writes to it.
type store struct {
	claimer fencedstore.Claimer
	proxy   *testenv.Proxy
	flag    string // selects this store in "fenced check"; empty for S3
	write   func(context.Context, fencedstore.Fence) error
}

var stores = map[string]func(*testing.T) store{"pgx": onPgx, "pq": onLibpq, "MySQL": onMySQL, "S3": onS3}

func onPgx(t *testing.T) store {
	t.Helper()
	address, proxy := newPostgres(t)
	pool, err := pgxpool.New(context.Background(), address)
	must(t, err)
	t.Cleanup(pool.Close)
	s, err := postgres.New(pool, nil)
	must(t, err)
	return store{s, proxy, "--postgres=" + address, func(ctx context.Context, _ fencedstore.Fence) error {
		_, err := s.RepoWith(nil).Exec(ctx, insert)
		return err
	}}
}

func onLibpq(t *testing.T) store {
	t.Helper()
	address, proxy := newPostgres(t)
	db, err := postgres.OpenSQL("postgres", address, nil)
	must(t, err)
	s, err := postgres.NewSQL(db, nil)
	must(t, err)
	return onSQL(t, s, proxy, "--postgres="+address, db)
}

func onMySQL(t *testing.T) store {
	t.Helper()
	address, proxy := newMySQL(t)
	db, err := mysql.OpenSQL("mysql", address, nil)
	must(t, err)
	s, err := mysql.NewSQL(db, nil)
	must(t, err)
	return onSQL(t, s, proxy, "--mysql="+address, db)
}

func onSQL(t *testing.T, claimer fencedstore.Claimer, proxy *testenv.Proxy, flag string, db *sql.DB) store {
	t.Helper()
	t.Cleanup(func() { _ = db.Close() })
	return store{claimer, proxy, flag, func(ctx context.Context, _ fencedstore.Fence) error {
		_, err := db.ExecContext(ctx, insert)
		return err
	}}
}

func onS3(t *testing.T) store {
	t.Helper()
	server := testenv.NewS3(t)
	client := s3.New(s3.Options{
		BaseEndpoint: aws.String(server.URL()), Region: "us-east-1", UsePathStyle: true,
		Credentials: aws.CredentialsProviderFunc(func(context.Context) (aws.Credentials, error) {
			return aws.Credentials{AccessKeyID: server.AccessKey, SecretAccessKey: server.SecretKey}, nil
		}),
	})
	s, err := s3compat.Open(t.Context(), client, server.Bucket, &s3compat.Options{SettleTimeout: 5 * time.Second})
	must(t, err)
	return store{s, server.Proxy, "", func(ctx context.Context, f fencedstore.Fence) error {
		return s.Publish(ctx, f, "stock.csv", strings.NewReader("1"), nil)
	}}
}

func newLocker(t *testing.T, server *testenv.Redis, opts fencedlock.Options) *fencedlock.Locker {
	t.Helper()
	rdb := redis.NewClient(&redis.Options{Addr: server.Addr()})
	t.Cleanup(func() { _ = rdb.Close() })
	opts.Logger = slog.New(slog.DiscardHandler)
	locker, err := fencedlock.New(rdb, &opts)
	must(t, err)
	t.Cleanup(func() { _ = locker.Close() })
	return locker
}

func wantErrorsSection(t *testing.T, err error, section string, d diagnosis) {
	t.Helper()
	if err == nil {
		t.Fatal("the call has succeeded")
	}
	wantSection(t, err.Error(), section, d)
}

func TestFailuresOfEachStoreHaveTheirRows(t *testing.T) {
	t.Parallel()
	program := buildCommand(t)
	type failure struct {
		provoke func(context.Context, *testing.T, *fencedlock.Locker, store) error
		section string
	}
	failures := map[string]failure{
		"is down": {section: cannotTake, provoke: func(ctx context.Context, _ *testing.T, l *fencedlock.Locker, s store) error {
			s.proxy.Refuse()
			return l.Do(ctx, "job", nil, s.write)
		}},
		"goes down after a job": {section: cannotTake, provoke: func(ctx context.Context, t *testing.T, l *fencedlock.Locker, s store) error {
			t.Helper()
			must(t, l.Do(ctx, "job", nil, s.write))
			s.proxy.Refuse()
			return l.Do(ctx, "job", nil, s.write)
		}},
		"goes down during a job": {section: workFails, provoke: func(ctx context.Context, _ *testing.T, l *fencedlock.Locker, s store) error {
			return l.Do(ctx, "job", nil, func(ctx context.Context, f fencedstore.Fence) error {
				s.proxy.Refuse()
				return s.write(ctx, f)
			})
		}},
		"has a successor's claim": {section: stale, provoke: func(ctx context.Context, t *testing.T, l *fencedlock.Locker, s store) error {
			t.Helper()
			return l.Do(ctx, "job", nil, func(ctx context.Context, f fencedstore.Fence) error {
				must(t, s.claimer.Claim(ctx, fencedstore.Fence{Resource: f.Resource, ID: f.ID + 1, Holder: fencedstore.NewHolder()}))
				return s.write(ctx, f)
			})
		}},
		"gets a write after the release": {section: released, provoke: func(ctx context.Context, t *testing.T, l *fencedlock.Locker, s store) error {
			t.Helper()
			var lateWrite func() error
			must(t, l.Do(ctx, "job", nil, func(ctx context.Context, f fencedstore.Fence) error {
				lateWrite = func() error { return s.write(context.WithoutCancel(ctx), f) }
				return nil
			}))
			must(t, l.Do(ctx, "job", nil, s.write))
			return lateWrite()
		}},
	}
	for storeName, open := range stores {
		for name, f := range failures {
			t.Run(storeName+" "+name, func(t *testing.T) {
				t.Parallel()
				// The S3 store gets only the fence, not the lock. So it reports a stale fence
				// instead of a released lock.
				if storeName == "S3" && f.section == released {
					f.section = stale
				}
				s := open(t)
				h := host{t, program, testenv.NewRedis(t)}
				var d diagnosis
				if s.flag == "" {
					d = func() { t.Log("the runbook says that fenced check does not know S3") }
				} else if f.section == cannotTake || f.section == workFails {
					d = h.checkFinds(databaseIsDown, s.flag)
				}
				locker := newLocker(t, h.redis, fencedlock.Options{Stores: []fencedstore.Claimer{s.claimer}})
				ctx, cancel := context.WithTimeout(t.Context(), patience)
				defer cancel()
				wantErrorsSection(t, f.provoke(ctx, t, locker, s), f.section, d)
			})
		}
	}
}

func TestLostReplyToACommitHasItsRow(t *testing.T) {
	t.Parallel()
	for name, open := range map[string]func(*testing.T) store{"pq": onLibpq, "MySQL": onMySQL} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := open(t)
			locker := newLocker(t, testenv.NewRedis(t), fencedlock.Options{Stores: []fencedstore.Claimer{s.claimer}})
			err := locker.Do(t.Context(), "job", nil, func(ctx context.Context, f fencedstore.Fence) error {
				s.proxy.LoseReply("COMMIT")
				return s.write(ctx, f)
			})
			wantErrorsSection(t, err, unknown, nil)
		})
	}
}

func TestOutagesOfRedisHaveTheirRows(t *testing.T) {
	t.Parallel()
	program := buildCommand(t)
	for name, outage := range redisOutages {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			server := testenv.NewRedis(t)
			locker := newLocker(t, server, fencedlock.Options{})
			outage.begin(t, server)
			_, err := locker.TryAcquire(t.Context(), "job", nil)
			wantErrorsSection(t, err, cannotTake, host{t, program, server}.checkFinds(outage.finding))
		})
	}
}

func TestLossesOfALockHaveTheirRows(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		maxHold time.Duration
		harm    func(*testenv.Redis)
	}{
		"a flush":   {harm: func(r *testenv.Redis) { _, _ = r.TryDo("FLUSHALL") }},
		"an outage": {harm: func(r *testenv.Redis) { r.Proxy.Refuse() }},
		"MaxHold":   {maxHold: time.Second, harm: func(*testenv.Redis) {}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			server := testenv.NewRedis(t)
			locker := newLocker(t, server, fencedlock.Options{TTL: 3 * time.Second, MaxHold: c.maxHold})
			ctx, cancel := context.WithTimeout(t.Context(), patience)
			defer cancel()
			err := locker.Do(ctx, "job", nil, func(ctx context.Context, _ fencedstore.Fence) error {
				c.harm(server)
				<-ctx.Done()
				return ctx.Err()
			})
			wantErrorsSection(t, err, lockLost, nil)
		})
	}
}

func TestRenamedColumnOfAProtectedTableHasItsRow(t *testing.T) {
	t.Parallel()
	h := host{t, buildCommand(t), testenv.NewRedis(t)}
	url, _ := newPostgres(t)
	postgresDB := openPgx(t, url)
	_, err := postgresDB.ExecContext(t.Context(), "SELECT fencedstore.protect_by('stock', 'n', '')")
	must(t, err)
	dsn, _ := newMySQL(t)
	mysqlDB, err := sql.Open("mysql", dsn)
	must(t, err)
	t.Cleanup(func() { _ = mysqlDB.Close() })
	must(t, mysql.ProtectBy(t.Context(), mysqlDB, "stock", "n", ""))

	for flag, db := range map[string]*sql.DB{"--postgres=" + url: postgresDB, "--mysql=" + dsn: mysqlDB} {
		_, err := db.ExecContext(t.Context(), "ALTER TABLE stock RENAME COLUMN n TO amount")
		must(t, err)
		_, err = db.ExecContext(t.Context(), insert)
		wantErrorsSection(t, err, lostColumn, h.checkFinds("critical.*stock is protected by the column n,", flag))
	}
}
