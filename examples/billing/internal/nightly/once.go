package nightly

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/fenced-go/fenced/examples/billing/internal/ledger"
	fencedpg "github.com/fenced-go/fenced/fencedstore/postgres"
)

// Once is the nightly billing without a lock: all of a night is one transaction,
// which exactly one worker commits.
type Once struct {
	DB *pgxpool.Pool
	// Price and Observe are those of [Job].
	Price   func(ctx context.Context, a ledger.Account) (int64, error)
	Observe func(Event)
}

// OnceKey records that a night is billed.
func OnceKey(night time.Time) string { return "examples/billing/" + night.Format(time.DateOnly) }

// Run bills the night, unless another worker has, or is doing so and succeeds.
func (o *Once) Run(ctx context.Context, night time.Time) error {
	step := Event{Kind: Asked}
	o.Observe(step)
	ran, err := fencedpg.RunOnce(ctx, o.DB, OnceKey(night), func(tx pgx.Tx) error {
		step.Kind = Began
		o.Observe(step)
		// The key excludes only workers of this night; other nights change the same balances.
		if err := ledger.New(tx).LockAccounts(ctx); err != nil {
			return err
		}
		j := &Job{Ledger: ledger.NewWithin(tx), Price: o.Price}
		return j.billAll(ctx, night, &step)
	})
	switch {
	case err == nil:
		step.Kind, step.Account = Finished, 0
		if !ran {
			step.Billed = 0
		}
	case paused(err):
		step.Kind, step.Err = Refused, "the server ended its transaction"
	default:
		step.Kind, step.Err = Failed, err.Error()
	}
	o.Observe(step)
	return err
}

// paused reports whether the server ended the transaction because its worker was paused
// for too long. If the client only finds its connection closed, that is taken for the
// reason.
func paused(err error) bool {
	var pg *pgconn.PgError
	return errors.As(err, &pg) && pg.Code == "25P03" || errors.Is(err, pgx.ErrTxClosed) || pgconn.SafeToRetry(err)
}
