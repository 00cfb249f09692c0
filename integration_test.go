package fenced_test

import (
	"context"
	"database/sql"
	"errors"
	"io"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"
	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/fencedstore/s3compat"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/migrations/migrate"
)

// This file is a tour of fenced's promises, on real Redis and Postgres. Run it with `go test -v .`
//
// Most tests tell one story. An account has a balance of 100. A holder locks the account, and its
// lease expires. A successor takes the lock and writes 70. The first holder has noticed nothing, and
// writes 90. integration_process_test.go tells that story with processes that are paused and killed.

const (
	account    = "account/1" // the name of the lock
	setBalance = "UPDATE account SET balance = $1 WHERE id = 1"
)

// This control shows the problem: a lock alone does not stop the late write.
func TestBarePoolLetsAnExpiredHolderOverwrite(t *testing.T) {
	t.Parallel()
	s := setUp(t)

	err := s.newLocker(t).Do(t.Context(), account, nil, func(ctx context.Context, _ fencedstore.Fence) error {
		s.takeOver(t, s.newLocker(t), func(ctx context.Context, _ fencedstore.Fence) error {
			_, err := s.pool.Exec(ctx, setBalance, 70)
			return err
		})
		_, err := s.pool.Exec(ctx, setBalance, 90)
		return err
	})

	wantError(t, err, fencedlock.ErrLost) // from the release, which is too late
	s.wantBalance(t, 90)
}

// After a data loss, Redis derives fence IDs from the clock. Here the store's newest ID is ahead of
// the clock. The Locker must learn that ID from its refused claim, and take a higher one.
func TestFencesRiseEvenAfterRedisLosesItsData(t *testing.T) {
	t.Parallel()
	s := setUp(t)
	lockAndWrite := func(balance int) int64 {
		lock, err := s.newLocker(t, s.store).Acquire(t.Context(), account, nil)
		check(t, err)
		_, err = s.store.Exec(t.Context(), lock.Fence(), setBalance, balance)
		check(t, err)
		check(t, lock.Release(t.Context()))
		return lock.Fence().ID
	}

	first := lockAndWrite(90)
	_, err := s.store.Raise(t.Context(), first+time.Hour.Microseconds())
	check(t, err)
	second := lockAndWrite(80)
	check(t, s.redis.FlushAll(t.Context()).Err())
	third := lockAndWrite(70)

	if first >= second || second >= third {
		t.Errorf("got the fence IDs %d, %d and %d, want them to rise", first, second, third)
	}
	s.wantBalance(t, 70)
}

// accountRepository is an ordinary pgx repository. It knows nothing of locks or fences.
type accountRepository struct{ db postgres.DBTX }

func (r accountRepository) SetBalance(ctx context.Context, balance int) error {
	_, err := r.db.Exec(ctx, setBalance, balance)
	return err
}

func TestExpiredHolderIsRefusedThroughAPgxRepository(t *testing.T) {
	t.Parallel()
	s := setUp(t)
	accounts := accountRepository{db: s.store.RepoWith(nil)} // in place of the pool

	err := s.newLocker(t, s.store).Do(t.Context(), account, nil, func(ctx context.Context, _ fencedstore.Fence) error {
		s.takeOver(t, s.newLocker(t, s.store), func(ctx context.Context, _ fencedstore.Fence) error {
			return accounts.SetBalance(ctx, 70)
		})
		return accounts.SetBalance(ctx, 90)
	})

	wantError(t, err, fencedstore.ErrStale)
	s.wantBalance(t, 70)
}

func TestExpiredHolderIsRefusedThroughDatabaseSQL(t *testing.T) {
	t.Parallel()
	s := setUp(t)
	db, err := postgres.OpenSQL("pgx", s.databaseURL, nil) // in place of sql.Open
	check(t, err)
	defer func() { _ = db.Close() }()
	store, err := postgres.NewSQL(db, nil)
	check(t, err)

	err = s.newLocker(t, store).Do(t.Context(), account, nil, func(ctx context.Context, _ fencedstore.Fence) error {
		s.takeOver(t, s.newLocker(t, store), func(ctx context.Context, _ fencedstore.Fence) error {
			_, err := db.ExecContext(ctx, setBalance, 70)
			return err
		})
		_, err := db.ExecContext(ctx, setBalance, 90)
		return err
	})

	wantError(t, err, fencedstore.ErrStale)
	s.wantBalance(t, 70)
}

// Here the expired holder is inside a transaction. The successor waits briefly for that transaction,
// and then has Postgres end its session.
func TestExpiredHolderIsRefusedInDoTx(t *testing.T) {
	t.Parallel()
	s := setUp(t)

	err := fencedlock.DoTx(t.Context(), s.newLocker(t), s.store, []string{account}, nil, func(ctx context.Context, tx pgx.Tx) error {
		s.takeOver(t, s.newLocker(t, s.store), func(ctx context.Context, f fencedstore.Fence) error {
			_, err := s.store.Exec(ctx, f, setBalance, 70)
			return err
		})
		_, err := tx.Exec(ctx, setBalance, 90)
		return err
	})

	wantError(t, err, fencedlock.ErrLost)
	wantSQLState(t, err, "57P01") // the session was terminated
	s.wantBalance(t, 70)
}

// In row mode, each update is conditional on the row's own fence_id. The Lockers need no store.
func TestExpiredHolderIsRefusedInRowMode(t *testing.T) {
	t.Parallel()
	s := setUp(t)
	check(t, postgres.FenceRows(t.Context(), s.pool, "account", nil))
	accounts, err := s.store.Rows(pgx.Identifier{"account"}, "id")
	check(t, err)
	const id = 1

	err = s.newLocker(t).Do(t.Context(), account, nil, func(ctx context.Context, f fencedstore.Fence) error {
		check(t, accounts.Claim(ctx, f, id))
		s.takeOver(t, s.newLocker(t), func(ctx context.Context, f fencedstore.Fence) error {
			check(t, accounts.Claim(ctx, f, id))
			_, err := accounts.Update(ctx, f, map[string]any{"balance": 70}, id)
			return err
		})
		_, err := accounts.Update(ctx, f, map[string]any{"balance": 90}, id)
		return err
	})

	wantError(t, err, fencedstore.ErrStale)
	s.wantBalance(t, 70)
}

func TestExpiredHolderIsRefusedInS3AndPostgresUnderOneLock(t *testing.T) {
	t.Parallel()
	s := setUp(t)
	objects, err := s3compat.Open(t.Context(), startS3(t, "statements"), "statements", nil)
	check(t, err)

	var s3Err, postgresErr error
	err = s.newLocker(t, objects, s.store).Do(t.Context(), account, nil, func(ctx context.Context, f fencedstore.Fence) error {
		s.takeOver(t, s.newLocker(t, objects, s.store), func(ctx context.Context, f fencedstore.Fence) error {
			check(t, objects.Put(ctx, f, "balance.txt", strings.NewReader("70"), nil))
			_, err := s.store.Exec(ctx, f, setBalance, 70)
			return err
		})
		s3Err = objects.Put(ctx, f, "balance.txt", strings.NewReader("90"), nil)
		_, postgresErr = s.store.Exec(ctx, f, setBalance, 90)
		return errors.Join(s3Err, postgresErr)
	})

	wantError(t, s3Err, fencedstore.ErrStale)
	wantError(t, postgresErr, fencedstore.ErrStale)
	wantError(t, err, fencedlock.ErrLost)
	s.wantBalance(t, 70)
	object, err := objects.Get(t.Context(), account, "balance.txt", nil)
	check(t, err)
	defer func() { _ = object.Body.Close() }()
	stored, err := io.ReadAll(object.Body)
	check(t, err)
	if string(stored) != "70" {
		t.Errorf("S3 has the balance %s, want 70", stored)
	}
}

func TestProtectedTableRefusesAWriteThatBypassesTheLock(t *testing.T) {
	t.Parallel()
	s := setUp(t)
	check(t, postgres.Protect(t.Context(), s.pool, "account", account, nil))

	err := s.newLocker(t, s.store).Do(t.Context(), account, nil, func(ctx context.Context, f fencedstore.Fence) error {
		_, err := s.store.Exec(ctx, f, setBalance, 70)
		return err
	})
	check(t, err)
	_, err = s.pool.Exec(t.Context(), setBalance, 90)

	// No code of fenced runs on the bare pool, so the error is the server's own.
	wantSQLState(t, err, "ZF004") // the write has no fence
	s.wantBalance(t, 70)
}

// service holds the clients of one test.
type service struct {
	redis       *redis.Client
	databaseURL string
	pool        *pgxpool.Pool
	store       *postgres.Store
}

// setUp gives the test an empty Redis, and a database with fenced's schema and the account.
func setUp(t *testing.T) service {
	t.Helper()
	rdb := redis.NewClient(&redis.Options{Addr: testenv.NewRedis(t).Addr()})
	t.Cleanup(func() { _ = rdb.Close() })

	databaseURL := testenv.Database(t)
	db, err := sql.Open("pgx", databaseURL)
	check(t, err)
	defer func() { _ = db.Close() }()
	_, err = migrate.Up(t.Context(), db)
	check(t, err)
	_, err = db.ExecContext(t.Context(), "CREATE TABLE account (id int PRIMARY KEY, balance int); INSERT INTO account VALUES (1, 100)")
	check(t, err)

	pool, err := pgxpool.New(t.Context(), databaseURL)
	check(t, err)
	t.Cleanup(pool.Close)
	store, err := postgres.New(pool, nil)
	check(t, err)
	return service{redis: rdb, databaseURL: databaseURL, pool: pool, store: store}
}

// newLocker returns the Locker of one replica. The TTL is so long that no renewal runs during a
// test. An expired holder's context therefore stays alive, and only a store can refuse its write.
func (s service) newLocker(t *testing.T, stores ...fencedstore.Claimer) *fencedlock.Locker {
	t.Helper()
	locker, err := fencedlock.New(s.redis, &fencedlock.Options{Stores: stores, TTL: time.Hour})
	check(t, err)
	t.Cleanup(func() { _ = locker.Close() })
	return locker
}

// takeOver stands for a long pause of the holder. Its lease expires in Redis, and the successor runs
// work under the same lock.
func (s service) takeOver(t *testing.T, successor *fencedlock.Locker, work func(context.Context, fencedstore.Fence) error) {
	t.Helper()
	check(t, s.redis.PExpire(t.Context(), "fenced:{"+account+"}:lock", 0).Err())
	check(t, successor.TryDo(t.Context(), account, nil, work))
}

// startS3 starts an S3 server in this process, with one empty bucket, and returns its client.
func startS3(t *testing.T, bucket string) *s3.Client {
	t.Helper()
	backend := s3mem.New()
	check(t, backend.CreateBucket(bucket))
	server := httptest.NewServer(gofakes3.New(backend).Server())
	t.Cleanup(server.Close)
	return s3.New(s3.Options{
		BaseEndpoint: aws.String(server.URL),
		Region:       "us-east-1",
		UsePathStyle: true,
		Credentials: aws.CredentialsProviderFunc(func(context.Context) (aws.Credentials, error) {
			return aws.Credentials{AccessKeyID: "any", SecretAccessKey: "any"}, nil
		}),
	})
}

func (s service) wantBalance(t *testing.T, want int) {
	t.Helper()
	var got int
	check(t, s.pool.QueryRow(t.Context(), "SELECT balance FROM account WHERE id = 1").Scan(&got))
	if got != want {
		t.Errorf("Postgres has the balance %d, want %d", got, want)
	}
}

// wantError checks the class of err, and that no canceled context has caused it.
func wantError(t *testing.T, err, want error) {
	t.Helper()
	if !errors.Is(err, want) || errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want %v", err, want)
	}
}

func wantSQLState(t *testing.T, err error, want string) {
	t.Helper()
	if pgErr, ok := errors.AsType[*pgconn.PgError](err); !ok || pgErr.Code != want {
		t.Errorf("got %v, want SQLSTATE %s", err, want)
	}
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
