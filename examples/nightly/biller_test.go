package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/internal/testenv/testdb"
)

const (
	patience = 30 * time.Second
	// The invoice table has no unique key, so that tests can see duplicate invoices.
	billingTables = `CREATE TABLE account AS SELECT n::bigint AS id, 100 * n::bigint AS fee, 0::bigint AS owed,
			date '2000-01-01' AS opened FROM generate_series(1, 10) n;
		CREATE TABLE invoice (account bigint, night date, amount bigint)`
)

// The tests' job is due when they start, so that no test sees a second night.
var (
	zone    = time.FixedZone("far east", 14*60*60)
	due     = time.Now().In(zone).Truncate(time.Second)
	tonight = nightBefore(due)
)

// nightScene has the servers of the nightly job, and ten accounts to bill.
type nightScene struct {
	t        *testing.T
	redis    *testenv.Redis
	rdb      *redis.Client
	postgres *testenv.Postgres
	database string
	client   *s3.Client
	bucket   string
}

// newNightScene also returns a context with a timeout. Without it, a failing job would retry for
// hours.
func newNightScene(t *testing.T) (context.Context, *nightScene) {
	t.Helper()
	n := &nightScene{t: t, redis: testenv.NewRedis(t), postgres: testenv.SharedPostgres(t)}
	n.rdb = redis.NewClient(&redis.Options{Addr: n.redis.Addr()})
	t.Cleanup(func() { _ = n.rdb.Close() })
	n.database = testdb.New(t, n.postgres)
	n.query(billingTables)

	server := testenv.NewS3(t)
	client, bucket, err := newS3Client(bucketURL(t, server))
	must(t, err)
	n.client = client
	n.bucket = bucket

	ctx, cancel := context.WithTimeout(t.Context(), 4*patience)
	t.Cleanup(cancel)
	return ctx, n
}

func (n *nightScene) query(sql string) [][]string {
	n.t.Helper()
	return n.postgres.Do(n.t, n.database, sql)
}

// replica is one instance of the billing service. It reaches Postgres through its own proxy.
type replica struct {
	biller
	link      *testenv.Proxy
	hasWaited *atomic.Bool // set once an acquire has found its lock held
}

func (n *nightScene) newReplica() replica {
	n.t.Helper()
	link, err := testenv.NewProxy(n.postgres.DirectAddr())
	must(n.t, err)
	n.t.Cleanup(func() { _ = link.Close() })
	url := strings.Replace(n.postgres.DirectURL(n.database), n.postgres.DirectAddr(), link.Addr(), 1)
	pool, err := pgxpool.New(n.t.Context(), url)
	must(n.t, err)
	n.t.Cleanup(pool.Close)

	hasWaited := new(atomic.Bool)
	hooks := &fencedlock.Hooks{
		Contended: func(context.Context, *fencedlock.HeldError) { hasWaited.Store(true) },
		JobSucceeded: func(ctx context.Context, _ string, _ fencedlock.Job, _, _ time.Time) {
			stop, _ := ctx.Value(stopKey{}).(context.CancelCauseFunc)
			stop(errBilled)
		},
	}
	bucket, err := s3compat.Open(n.t.Context(), n.client, n.bucket, nil)
	must(n.t, err)
	opts := fencedlock.Options{TTL: 8 * time.Second, Hooks: hooks}
	b, err := newBiller(n.rdb, pool, bucket, opts)
	must(n.t, err)
	b.render = render
	b.zone = zone
	b.offset = due.Sub(time.Date(due.Year(), due.Month(), due.Day(), 0, 0, 0, 0, zone))
	n.t.Cleanup(func() { _ = b.locker.Close() })
	return replica{b, link, hasWaited}
}

// isReplicaQueued reports whether a replica waits for the job's turn.
func (n *nightScene) isReplicaQueued() bool {
	return len(n.rdb.Keys(n.t.Context(), "fenced:{billing}:job/*/turn:queue").Val()) > 0
}

// stopKey is the context key of the function that ends billNight.
type stopKey struct{}

var errBilled = errors.New("the night is billed")

// billNight runs the job until any replica has succeeded.
func (r replica) billNight(ctx context.Context) error {
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	if err := r.billNightly(context.WithValue(ctx, stopKey{}, stop)); !errors.Is(err, errBilled) {
		return err
	}
	return nil
}

// beforeRenderKey is the context key of a hook that render calls first. Tests use the hook to
// inject faults.
type beforeRenderKey struct{}

func render(ctx context.Context, account, fee int64) ([]byte, error) {
	if before, ok := ctx.Value(beforeRenderKey{}).(func(context.Context, int64) error); ok {
		if err := before(ctx, account); err != nil {
			return nil, err
		}
	}
	return renderInvoice(ctx, account, fee)
}

// afterThree returns a context that makes the billing job call fault once, after its third invoice.
func afterThree(ctx context.Context, fault func(context.Context) error) context.Context {
	calls := 0
	return rendering(ctx, func(ctx context.Context, _ int64) error {
		calls++
		if calls != 4 {
			return nil
		}
		return fault(ctx)
	})
}

func (n *nightScene) start(job func() error) (wait func() error) {
	result := make(chan error, 1)
	go func() { result <- job() }()
	wait = sync.OnceValue(func() error { return <-result })
	n.t.Cleanup(func() { _ = wait() })
	return wait
}

// underSetNX runs bill under the old lock.
func underSetNX(ctx context.Context, rdb *redis.Client, bill func(context.Context) error) error {
	ok, err := rdb.SetNX(ctx, "lock:billing", "1", 10*time.Minute).Result()
	if err != nil || !ok {
		return err
	}
	defer rdb.Del(ctx, "lock:billing")
	return bill(ctx)
}

// oldJob is the billing job without fenced. It skips billed accounts, as the README requires.
func (n *nightScene) oldJob(ctx context.Context) error {
	conn, err := pgx.Connect(ctx, n.postgres.DirectURL(n.database))
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close(ctx) }()
	for _, row := range n.query("SELECT id, fee FROM account WHERE id NOT IN (SELECT account FROM invoice)") {
		var id, fee int64
		if _, err := fmt.Sscan(row[0]+" "+row[1], &id, &fee); err != nil {
			return err
		}
		pdf, err := render(ctx, id, fee)
		if err != nil {
			return err
		}
		if _, err := n.client.PutObject(ctx, &s3.PutObjectInput{Bucket: &n.bucket, Key: invoiceKey(id), Body: bytes.NewReader(pdf)}); err != nil {
			return err
		}
		charge := fmt.Sprintf("INSERT INTO invoice VALUES (%d, '%s', %d); UPDATE account SET owed = owed + fee WHERE id = %[1]d", id, tonight, fee)
		if _, err := conn.Exec(ctx, charge); err != nil {
			return err
		}
	}
	return nil
}

func invoiceKey(account int64) *string {
	return aws.String(fmt.Sprintf("invoices/%s/%d.pdf", tonight, account))
}

// wantWritten checks the number of invoice rows and S3 objects, and that no account has two rows.
func (n *nightScene) wantWritten(rows, objects int) {
	n.t.Helper()
	got := n.query("SELECT count(*), count(DISTINCT account) FROM invoice")[0]
	if want := fmt.Sprint(rows); got[0] != want || got[1] != want {
		n.t.Errorf("got %s invoices for %s accounts, want %d for as many", got[0], got[1], rows)
	}
	list, err := n.client.ListObjectsV2(n.t.Context(), &s3.ListObjectsV2Input{Bucket: &n.bucket, Prefix: aws.String("invoices/")})
	must(n.t, err)
	if len(list.Contents) != objects {
		n.t.Errorf("got %d objects, want %d", len(list.Contents), objects)
	}
}

// wantBilled checks that each account has exactly one invoice row and one S3 object.
func (n *nightScene) wantBilled() {
	n.t.Helper()
	n.wantWritten(10, 10)
	if wrong := n.query("SELECT id, owed FROM account WHERE owed <> fee"); len(wrong) > 0 {
		n.t.Errorf("these accounts owe other than one fee: %v", wrong)
	}
	for id := int64(1); id <= 10; id++ {
		object, err := n.client.GetObject(n.t.Context(), &s3.GetObjectInput{Bucket: &n.bucket, Key: invoiceKey(id)})
		must(n.t, err)
		got, err := io.ReadAll(object.Body)
		must(n.t, errors.Join(err, object.Body.Close()))
		if want := fmt.Sprintf("account %d owes %d", id, 100*id); string(got) != want {
			n.t.Errorf("got the object %q, want %q", got, want)
		}
	}
}

// restartRedis restarts Redis, which loses all locks, and waits until the holder's context ends.
func (n *nightScene) restartRedis(work context.Context) error {
	n.redis.Kill(n.t)
	n.redis.Start(n.t)
	<-work.Done()
	return nil
}

func TestNightIsBilledOnceByReplicasThatStartTogetherOrLater(t *testing.T) {
	t.Parallel()
	ctx, n := newNightScene(t)
	first, second := n.newReplica(), n.newReplica()
	wait := n.start(func() error { return first.billNight(ctx) })
	must(t, second.billNight(ctx))
	must(t, wait())
	must(t, n.newReplica().billNight(ctx))
	n.wantBilled()
}

func TestNextNightIsNotTakenForFinishedWork(t *testing.T) {
	t.Parallel()
	ctx, n := newNightScene(t)
	r := n.newReplica()
	must(t, r.billNight(ctx))
	must(t, r.attemptFor(ctx, nightBefore(due.AddDate(0, 0, 1))))
	if got := n.query("SELECT count(*) FROM account WHERE owed = 2 * fee")[0][0]; got != "10" {
		t.Errorf("%s accounts owe two fees, want 10", got)
	}
}

func TestLoneReplicaFinishesItsNightAfterRedisRestarts(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	ctx, n := newNightScene(t)
	must(t, n.newReplica().billNight(afterThree(ctx, n.restartRedis)))
	n.wantBilled()
}

// TryDo stops the job when its lock is lost, while a SETNX holder never notices. The manual warns
// of this difference.
func TestRestartOfRedisStopsTheNightUnderTryDoButNotUnderSetNX(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	ctx, n := newNightScene(t)
	r := n.newReplica()
	err := r.locker.TryDo(afterThree(ctx, n.restartRedis), "billing", nil, func(ctx context.Context, f fencedstore.Fence) error {
		return r.billRest(ctx, f, tonight)
	})
	if !errors.Is(err, fencedlock.ErrLost) {
		t.Errorf("TryDo: got %v, want ErrLost", err)
	}
	n.wantWritten(3, 3)

	ctx, n = newNightScene(t)
	ctx = afterThree(ctx, func(context.Context) error {
		n.redis.Kill(t)
		n.redis.Start(t)
		return nil
	})
	must(t, underSetNX(ctx, n.rdb, n.oldJob))
	n.wantBilled()
}

func TestCrashBetweenObjectAndRowLosesNeither(t *testing.T) {
	t.Parallel()
	ctx, n := newNightScene(t)
	crashing := n.newReplica()
	process, crash := context.WithCancel(ctx)
	defer crash()
	process = afterThree(process, func(context.Context) error {
		// Crash at the next Postgres request: the fourth invoice is then in S3, but has no row.
		crashing.link.OnRequest(func([]byte) {
			crash()
			crashing.link.Reset()
		})
		return nil
	})
	if err := crashing.billNight(process); !errors.Is(err, context.Canceled) {
		t.Fatalf("got %v, want context.Canceled", err)
	}
	n.wantWritten(3, 4)
	must(t, n.newReplica().billNight(ctx))
	n.wantBilled()
}

func TestRetryAfterALostReplyToTheCommitBillsNobodyTwice(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	ctx, n := newNightScene(t)
	r := n.newReplica()
	var lost <-chan struct{}
	ctx = afterThree(ctx, func(context.Context) error {
		lost = r.link.LoseReply("commit")
		return nil
	})
	must(t, r.billNight(ctx))
	n.wantBilled()
	select {
	case <-lost:
	default:
		t.Error("no reply was lost")
	}
}

func TestRivalFinishesTheNightOfASlowReplicaThatGivesUp(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	ctx, n := newNightScene(t)
	slow, rival := n.newReplica(), n.newReplica()
	process, stop := context.WithCancel(ctx)
	defer stop()
	var wait func() error
	process = afterThree(process, func(work context.Context) error {
		wait = n.start(func() error { return rival.billNight(ctx) })
		testenv.Eventually(t, patience, "the rival waits", n.isReplicaQueued)
		stop()
		<-work.Done()
		return nil
	})
	if err := slow.billNight(process); !errors.Is(err, context.Canceled) {
		t.Fatalf("got %v, want context.Canceled", err)
	}
	must(t, wait())
	n.wantBilled()
}

// One replica uploads an invoice to S3, and loses its lock to a rival without noticing. The
// database must refuse its INSERT, or the invoice would exist twice.
func TestOvertakenReplicaAddsNoInvoice(t *testing.T) {
	t.Parallel()
	ctx, n := newNightScene(t)
	paused, rival := n.newReplica(), n.newReplica()
	takeOver := sync.OnceValue(func() error {
		return errors.Join(n.rdb.FlushAll(ctx).Err(), rival.billNight(ctx))
	})
	process := afterThree(ctx, func(context.Context) error {
		paused.link.OnRequest(func([]byte) { _ = takeOver() })
		return nil
	})
	neverRenewed := &fencedlock.AcquireOptions{TTL: time.Hour}
	err := paused.locker.Do(process, "billing", neverRenewed, func(ctx context.Context, f fencedstore.Fence) error {
		return paused.billRest(ctx, f, tonight)
	})
	if !errors.Is(err, fencedstore.ErrStale) {
		t.Errorf("got %v, want ErrStale", err)
	}
	must(t, takeOver())
	n.wantBilled()
}

func TestRivalTakesOverFromAStuckReplica(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	ctx, n := newNightScene(t)
	stuck, rival := n.newReplica(), n.newReplica()
	stuck.maxHold = 3 * time.Second
	process := afterThree(ctx, func(context.Context) error {
		// Block the first replica here, past its maxHold, until the rival has finished the billing.
		must(t, rival.billNight(ctx))
		return nil
	})
	must(t, stuck.billNight(process))
	n.wantBilled()
}

func TestRestartBillsNoAccountForANightBeforeItWasOpened(t *testing.T) {
	t.Parallel()
	ctx, n := newNightScene(t)
	must(t, n.newReplica().billNight(ctx))
	n.query("INSERT INTO account VALUES (11, 1100, 0, date '" + tonight + "' + 1)")
	n.redis.Do(t, "FLUSHALL") // so that the night runs again
	must(t, n.newReplica().billNight(ctx))
	n.wantWritten(10, 10)
}

// A replica that still uses SETNX has no fence. After its lock expires, only the table's unique key
// stops its duplicate invoices.
func TestUniqueKeyStopsAnOldReplicaThatOutlastsItsExpiry(t *testing.T) {
	t.Parallel()
	ctx, n := newNightScene(t)
	readme, err := os.ReadFile("README.md")
	must(t, err)
	n.query(string(regexp.MustCompile("CREATE UNIQUE INDEX .*").Find(readme)))
	old := afterThree(ctx, func(context.Context) error {
		n.redis.Do(t, "PEXPIRE", "lock:billing", "1")
		return n.newReplica().billNight(ctx)
	})
	err = underSetNX(old, n.rdb, n.oldJob)
	if refusal, ok := errors.AsType[*pgconn.PgError](err); !ok || refusal.Code != "23505" {
		t.Errorf("the old replica got %v, want a unique violation", err)
	}
	n.wantBilled()
}

func TestBusyInnerLockOnlyDelaysTheNight(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	ctx, n := newNightScene(t)
	r := n.newReplica()
	fonts, err := n.newReplica().locker.Acquire(ctx, "fonts", nil)
	must(t, err)
	defer func() { _ = fonts.Release(ctx) }()
	noWork := func(context.Context, fencedstore.Fence) error { return nil }
	ctx = afterThree(ctx, func(work context.Context) error { return r.locker.TryDo(work, "fonts", nil, noWork) })
	must(t, r.billNight(ctx))
	n.wantBilled()
	if !r.hasWaited.Load() {
		t.Error("the inner lock was not busy")
	}
}

func TestNewReplicaWaitsForTheNightOfAnOldReplica(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	ctx, n := newNightScene(t)
	r := n.newReplica()
	var wait func() error
	old := afterThree(ctx, func(context.Context) error {
		wait = n.start(func() error { return r.billNight(ctx) })
		testenv.Eventually(t, patience, "the new replica waits", r.hasWaited.Load)
		return nil
	})
	must(t, underSetNX(old, n.rdb, n.oldJob))
	must(t, wait())
	n.wantBilled()
}

func TestOldReplicaLeavesTheNightToANewReplica(t *testing.T) {
	t.Parallel()
	ctx, n := newNightScene(t)
	process := afterThree(ctx, func(context.Context) error { return underSetNX(ctx, n.rdb, n.oldJob) })
	must(t, n.newReplica().billNight(process))
	must(t, underSetNX(ctx, n.rdb, n.oldJob))
	n.wantBilled()
}
