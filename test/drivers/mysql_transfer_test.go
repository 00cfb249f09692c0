package drivers_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"gorm.io/gorm"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	fencedmysql "github.com/fenced-go/fenced/fencedstore/mysql"
	"github.com/fenced-go/fenced/internal/testenv"
	mysqlmigrations "github.com/fenced-go/fenced/migrations/mysql"
)

const mysqlBank = `
	CREATE TABLE account (id BIGINT PRIMARY KEY, balance BIGINT NOT NULL);
	INSERT INTO account VALUES (1, 0), (2, 0), (3, 0), (4, 0);
	CREATE TABLE journal (id BIGINT AUTO_INCREMENT PRIMARY KEY, source BIGINT, target BIGINT, amount BIGINT);
	CREATE TABLE counter (id INT PRIMARY KEY, n BIGINT NOT NULL);
	INSERT INTO counter VALUES (0, 0), (1, 0);`

var mysqlTellerRole = testenv.Role[mysqlTellerConfig]{Name: "mysql-teller", Run: runMySQLTeller}

type mysqlTellerConfig struct {
	DSN, Redis string
	Wrapped    bool
}

// transferPoint is a step of a transfer at which the test can hold a teller process.
type transferPoint string

const (
	afterRead  transferPoint = "read"    // outside a transaction
	afterBegin transferPoint = "begun"   // with the journal written
	afterDebit transferPoint = "debited" // with the first counter locked
)

type transferOrder struct {
	From, To, Amount int64
	FirstCounter     int // 0 or 1; transfers with different values can deadlock
	Level            sql.IsolationLevel
	WaitAt           transferPoint
}

type transferReport struct {
	WaitsAt                           transferPoint // if set, the transfer has not ended
	Err                               string
	Stale, Deadlock, Evicted, Aborted bool
}

// transfer is application code without fencing. It has a deliberate, common bug: it ignores errors
// of its counter updates, even a deadlock.
func transfer(g *gorm.DB, o transferOrder, reached func(transferPoint), ignore func(error)) error {
	var from, to Account
	if err := errors.Join(g.First(&from, o.From).Error, g.First(&to, o.To).Error); err != nil {
		return err
	}
	reached(afterRead)
	return g.Transaction(func(tx *gorm.DB) error {
		count := func(id int) { ignore(tx.Table("counter").Where("id = ?", id).Update("n", gorm.Expr("n + 1")).Error) }
		if err := tx.Table("journal").Create(map[string]any{"source": o.From, "target": o.To, "amount": o.Amount}).Error; err != nil {
			return err
		}
		reached(afterBegin)
		if err := tx.Model(&from).Update("balance", from.Balance-o.Amount).Error; err != nil {
			return err
		}
		count(o.FirstCounter)
		reached(afterDebit)
		count(1 - o.FirstCounter)
		return tx.Model(&to).Update("balance", to.Balance+o.Amount).Error
	}, &sql.TxOptions{Isolation: o.Level})
}

// runMySQLTeller is a child process that makes a transfer for each order, and reports the result.
func runMySQLTeller(t *testing.T, c mysqlTellerConfig, parent *testenv.Parent) {
	t.Helper()
	db, err := fencedmysql.OpenSQL("mysql", c.DSN, nil)
	check(t, err)
	var evicted atomic.Bool
	store, err := fencedmysql.NewSQL(db, &fencedmysql.Options{
		EvictAfter: 50 * time.Millisecond, Logger: slog.New(slog.DiscardHandler),
		Hooks: &fencedmysql.Hooks{Evicted: func(context.Context, fencedmysql.Eviction) { evicted.Store(true) }},
	})
	check(t, err)
	locker, err := fencedlock.New(redis.NewClient(&redis.Options{Addr: c.Redis}), &fencedlock.Options{TTL: tellerTTL, Stores: []fencedstore.Claimer{store}})
	check(t, err)
	if !c.Wrapped {
		db = openSQL(t, "mysql", c.DSN)
	}
	g := openMySQLGORM(t, db, false)
	var o transferOrder
	for parent.Receive(&o) {
		var report transferReport
		reached := func(p transferPoint) {
			if p == o.WaitAt {
				parent.Send(transferReport{WaitsAt: p})
				parent.Wait()
			}
		}
		err := withAccounts(t.Context(), locker, o, func(ctx context.Context) error {
			return transfer(g.WithContext(ctx), o, reached, func(err error) { report.Deadlock = report.Deadlock || errors.Is(err, errMySQLDeadlock) })
		})
		if err != nil {
			report.Err = err.Error()
		}
		report.Stale, report.Aborted, report.Evicted = errors.Is(err, fencedstore.ErrStale), errors.Is(err, fencedmysql.ErrRolledBack), evicted.Swap(false)
		parent.Send(report)
	}
}

// withAccounts runs fn once, holding the locks of both accounts. It retries if the short lease
// expires before fn starts.
func withAccounts(ctx context.Context, locker *fencedlock.Locker, o transferOrder, fn func(context.Context) error) error {
	var ran bool
	var lockErr, err error
	for range 50 {
		lockErr = locker.DoMany(ctx, []string{fmt.Sprint(o.From), fmt.Sprint(o.To)}, nil, func(ctx context.Context, _ []fencedstore.Fence) error {
			ran, err = true, fn(context.WithoutCancel(ctx)) // only the database may stop the write
			return nil
		})
		if ran {
			return err
		}
	}
	return lockErr
}

type mysqlTeller struct {
	*testenv.Child
	t *testing.T
}

// send starts a transfer, or resumes one that waits at a transferPoint.
func (p *mysqlTeller) send(o transferOrder) {
	p.t.Helper()
	p.Send(p.t, o)
}

func (p *mysqlTeller) receive() (r transferReport) {
	p.t.Helper()
	p.Receive(p.t, &r)
	return r
}

// advance starts a transfer, and returns once it has reached the given point.
func (p *mysqlTeller) advance(o transferOrder, to transferPoint) {
	p.t.Helper()
	o.WaitAt = to
	p.send(o)
	if p.receive().WaitsAt != to {
		p.t.Fatalf("the transfer %+v ended early", o)
	}
}

// mysqlBranch is a simulated bank. Three teller processes move money between four accounts, whose
// balances must always add up to 0.
type mysqlBranch struct {
	t       *testing.T
	wrapped bool
	random  *rand.Rand
	tellers []*mysqlTeller
	level   sql.IsolationLevel
}

func (b *mysqlBranch) order(from, to, firstCounter int) transferOrder {
	return transferOrder{From: int64(1 + from), To: int64(1 + to), Amount: 1 + b.random.Int64N(1000), FirstCounter: firstCounter, Level: b.level}
}

// overtake pauses one teller process in mid-transfer, while the others take over its locks. It
// returns that transfer's result, and whether its database session was evicted.
func (b *mysqlBranch) overtake(at transferPoint) (late transferReport, evicted bool) {
	ids, paused := b.random.Perm(4), b.tellers[0]
	paused.advance(b.order(ids[0], ids[1], 0), at)
	paused.Pause(b.t)
	for i, p := range b.tellers[1:] {
		p.send(b.order(ids[i], ids[2+i], 0))
		r := p.receive()
		evicted = evicted || r.Evicted
		if r.Err != "" {
			b.t.Errorf("a successor failed: %s", r.Err)
		}
	}
	paused.Resume(b.t)
	paused.send(transferOrder{})
	return paused.receive(), evicted
}

func (b *mysqlBranch) pauseAfterRead() {
	if late, _ := b.overtake(afterRead); late.Stale != b.wrapped {
		b.t.Errorf("the paused teller reports %+v, want stale only with the wrapper", late)
	}
}

func (b *mysqlBranch) pauseInTransaction() {
	if late, evicted := b.overtake(afterBegin); evicted != b.wrapped || b.wrapped && late.Err == "" {
		b.t.Errorf("the paused teller reports %+v, and evicted is %v; want it evicted with the wrapper, and only then", late, evicted)
	}
}

// deadlock lets two tellers with different accounts lock the counters in opposite orders.
func (b *mysqlBranch) deadlock() {
	ids, pair := b.random.Perm(4), b.tellers[:2]
	for i, p := range pair {
		p.advance(b.order(ids[i], ids[2+i], i), afterDebit)
	}
	for _, p := range pair {
		p.send(transferOrder{})
	}
	victim, winner := pair[0].receive(), pair[1].receive()
	if winner.Deadlock {
		victim, winner = winner, victim
	}
	if !victim.Deadlock || victim.Aborted != b.wrapped || winner != (transferReport{}) {
		b.t.Errorf("got %+v and %+v, want one deadlock, which is an ErrRolledBack only with the wrapper", victim, winner)
	}
}

// pauseAnywhere runs all tellers concurrently, and pauses one at a random moment for twice the TTL.
func (b *mysqlBranch) pauseAnywhere() {
	const each = 8
	for _, p := range b.tellers {
		for range each {
			ids := b.random.Perm(4)
			p.send(b.order(ids[0], ids[1], b.random.IntN(2)))
		}
	}
	paused := b.tellers[0]
	paused.receive()
	<-time.After(time.Duration(b.random.Int64N(int64(10 * time.Millisecond))))
	paused.Pause(b.t)
	<-time.After(2 * tellerTTL)
	paused.Resume(b.t)
	for range each - 1 {
		paused.receive()
	}
	for _, p := range b.tellers[1:] {
		for range each {
			p.receive()
		}
	}
}

// runMySQLBranch injects each fault at each isolation level, and checks the balances after each.
func runMySQLBranch(t *testing.T, wrapped bool) {
	t.Helper()
	server := testenv.SharedMySQL(t)
	name := server.NewDatabase(t)
	server.Do(t, name, mysqlmigrations.UpSQL()+mysqlBank)
	b := &mysqlBranch{t: t, wrapped: wrapped, random: rand.New(rand.NewPCG(42, 0))}
	config := mysqlTellerConfig{server.DirectDSN(name), testenv.NewRedis(t).Addr(), wrapped}
	for range 3 {
		b.tellers = append(b.tellers, &mysqlTeller{mysqlTellerRole.Start(t, config), t})
	}
	for _, b.level = range mysqlLevels {
		for _, incident := range []struct {
			name    string
			run     func()
			certain bool // without fencing, the incident always corrupts the total
		}{
			{"a pause after the read", b.pauseAfterRead, true},
			// At SERIALIZABLE, MariaDB 11.8 may keep the total right even without fencing.
			{"a pause in the transaction", b.pauseInTransaction, b.level != sql.LevelSerializable},
			{"a deadlock", b.deadlock, true},
			{"a pause anywhere", b.pauseAnywhere, false},
		} {
			b.random.Shuffle(len(b.tellers), func(i, j int) { b.tellers[i], b.tellers[j] = b.tellers[j], b.tellers[i] })
			incident.run()
			audit := server.Do(t, name, `SELECT SUM(balance),
				SUM(balance <> (SELECT COALESCE(SUM(amount * ((target = a.id) - (source = a.id))), 0) FROM journal)) FROM account a`)[0]
			switch total, wrong := audit[0], audit[1]; {
			case !wrapped:
				if incident.certain && total == "0" {
					t.Errorf("%v: after %s the total is right without the wrapper too: the test shows nothing", b.level, incident.name)
				}
				server.Do(t, name, "UPDATE account SET balance = 0")
			case total != "0" || wrong != "0":
				t.Fatalf("%v: after %s the total is off by %s, and %s balances differ from the journal", b.level, incident.name, total, wrong)
			}
		}
	}
}

// Not parallel with other tests, which would starve the short leases.
func TestPausedAndDeadlockedTransfersKeepTheTotalOnMySQL(t *testing.T) {
	for name, wrapped := range map[string]bool{"wrapped": true, "bare": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			runMySQLBranch(t, wrapped)
		})
	}
}
