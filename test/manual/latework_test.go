package manual_test

import (
	"context"
	"database/sql"
	"errors"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/labstack/echo/v5"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
)

// These tests check the advice of docs/locks.md on work that continues after Do has returned.

// wantFee inserts a row into an unprotected table, and checks that the error is want. The row must
// be stored only if want is nil.
func (b bank) wantFee(ctx context.Context, t *testing.T, name string, want error) {
	t.Helper()
	_, err := b.db.ExecContext(ctx, "INSERT INTO fee VALUES (7, $1)", name)
	var stored bool
	unlocked := fencedstore.WithoutFences(context.WithoutCancel(ctx))
	must(t, b.pool.QueryRow(unlocked, "SELECT EXISTS (SELECT FROM fee WHERE month = $1)", name).Scan(&stored))
	if !errors.Is(err, want) || stored != (want == nil) {
		t.Errorf("%s: got %v, stored: %t, want %v", name, err, stored, want)
	}
}

func TestContextEndsWhenTheCallReturns(t *testing.T) {
	t.Parallel()
	b := newBank(t)
	outer := t.Context()
	kept := make(chan context.Context, 1)
	keep := func(ctx context.Context) error {
		kept <- ctx
		return ctx.Err()
	}
	one := func(ctx context.Context, _ fencedstore.Fence) error { return keep(ctx) }
	many := func(ctx context.Context, _ []fencedstore.Fence) error { return keep(ctx) }
	inTx := func(ctx context.Context, _ *sql.Tx) error { return keep(ctx) }
	ticket := func() fencedlock.Ticket {
		lock, err := b.locker.Acquire(outer, "a", nil)
		must(t, err)
		handed, err := lock.HandOver(outer, time.Minute)
		must(t, err)
		return handed
	}
	names := []string{"a", "b"}
	for name, call := range map[string]func() error{
		"Do":           func() error { return b.locker.Do(outer, "a", nil, one) },
		"TryDo":        func() error { return b.locker.TryDo(outer, "a", nil, one) },
		"DoMany":       func() error { return b.locker.DoMany(outer, names, nil, many) },
		"TryDoMany":    func() error { return b.locker.TryDoMany(outer, names, nil, many) },
		"DoAny":        func() error { return b.locker.DoAny(outer, names, nil, one) },
		"TryDoAny":     func() error { return b.locker.TryDoAny(outer, names, nil, one) },
		"Elect":        func() error { return b.locker.Elect(outer, "a", nil, one) },
		"DoTx":         func() error { return fencedlock.DoTx(outer, b.locker, b.store, names, nil, inTx) },
		"AcceptDo":     func() error { return b.locker.AcceptDo(outer, ticket(), nil, one) },
		"AcceptDoMany": func() error { return b.locker.AcceptDoMany(outer, ticket(), nil, many) },
		"DoTicket":     func() error { return b.locker.DoTicket(outer, ticket(), nil, many) },
	} {
		must(t, call())
		ctx := <-kept
		b.wantFee(ctx, t, name+", its context", context.Canceled)
		b.wantFee(outer, t, name+", the outer context", nil)
		successor, err := b.locker.AcquireMany(outer, names, nil)
		must(t, err)
		must(t, successor.Release(outer))
		b.wantFee(fencedstore.WithoutFences(context.WithoutCancel(ctx)), t, name+", detached", nil)
		b.wantFee(context.WithoutCancel(ctx), t, name+", WithoutCancel alone", fencedstore.ErrStale)
	}

	must(t, b.locker.Do(outer, "a", nil, one))
	b.wantFee(context.WithoutCancel(<-kept), t, "WithoutCancel before another holder", nil)
}

func TestMiddlewareThatRestoresTheRequestKeepsTheAudit(t *testing.T) {
	t.Parallel()
	b := newBank(t)
	for name, want := range map[string]error{"restored": nil, "not restored": context.Canceled} {
		audit := func(next echo.HandlerFunc) echo.HandlerFunc {
			return func(c *echo.Context) error {
				must(t, next(c))
				b.wantFee(c.Request().Context(), t, name, want)
				return nil
			}
		}
		lock := func(next echo.HandlerFunc) echo.HandlerFunc {
			return func(c *echo.Context) error {
				if name == "restored" {
					defer c.SetRequest(c.Request())
				}
				return b.locker.Do(c.Request().Context(), "account/7", nil, func(ctx context.Context, _ fencedstore.Fence) error {
					c.SetRequest(c.Request().WithContext(ctx))
					return next(c)
				})
			}
		}
		router := echo.New()
		router.Use(audit, lock)
		router.POST("/", func(c *echo.Context) error {
			_, err := b.db.ExecContext(c.Request().Context(), payOne)
			return err
		})
		router.ServeHTTP(httptest.NewRecorder(), httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/", nil))
	}
	b.wantBalances(t, "98 100")
}

func TestWorkAfterARequestNeedsTheOuterContextWithoutCancel(t *testing.T) {
	t.Parallel()
	b := newBank(t)
	request, endRequest := context.WithCancel(t.Context())
	must(t, transfer(request, b.locker, b.db))
	endRequest()
	must(t, transfer(t.Context(), b.locker, b.db)) // a second holder makes the first fence stale
	b.wantFee(request, t, "the request's context", context.Canceled)
	b.wantFee(context.WithoutCancel(request), t, "WithoutCancel of it", nil)
}
