package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/testenv"
)

func TestMain(m *testing.M) { testenv.Main(m) }

// onShop runs test with the connections of one process.
func onShop(t *testing.T, redisURL, postgresURL string, test func(shop)) {
	t.Helper()
	if err := withShop(t.Context(), redisURL, postgresURL, func(s shop) error { test(s); return nil }); err != nil {
		t.Fatal(err)
	}
}

func startServers(t *testing.T) (redisURL, postgresURL string) {
	t.Helper()
	server := testenv.SharedPostgres(t)
	return "redis://" + testenv.NewRedis(t).Addr(), server.DirectURL(server.NewDatabase(t))
}

func wantAnswer(t *testing.T, s shop, want string) {
	t.Helper()
	server := httptest.NewServer(s.handler())
	defer server.Close()
	request, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, server.URL+"/orders/7", http.NoBody)
	response, err := server.Client().Do(request)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = response.Body.Close() }()
	body, err := io.ReadAll(response.Body)
	if got := fmt.Sprint(response.StatusCode, " ", strings.TrimSpace(string(body))); err != nil || got != want {
		t.Errorf("got %q, %v, want %q", got, err, want)
	}
}

func wantOrder(t *testing.T, s shop, want string) {
	t.Helper()
	var got string
	if err := s.db.QueryRowContext(t.Context(), "SELECT status || ', parcels: ' || parcels FROM handover_order").Scan(&got); err != nil || got != want {
		t.Errorf("got %q, %v, want %q", got, err, want)
	}
}

// startWorkers runs n workers until stop is called.
func startWorkers(t *testing.T, s shop, n int, redeliverAfter time.Duration) (stop func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	var workers sync.WaitGroup
	for range n {
		workers.Go(func() {
			if err := s.work(ctx, redeliverAfter); err != nil {
				t.Error(err)
			}
		})
	}
	return func() {
		cancel()
		workers.Wait()
	}
}

// drain runs n workers until every message has been acknowledged.
func drain(t *testing.T, s shop, n int) {
	t.Helper()
	ctx := t.Context()
	stop := startWorkers(t, s, n, 50*time.Millisecond)
	defer stop()
	last := s.rdb.XRevRangeN(ctx, stream, "+", "-", 1).Val()[0].ID
	testenv.Eventually(t, time.Minute, "all messages are done", func() bool {
		groups := s.rdb.XInfoGroups(ctx, stream).Val()
		return len(groups) == 1 && groups[0].LastDeliveredID == last && groups[0].Pending == 0
	})
}

// stallAfterSend stalls the process when its message is in the stream.
type stallAfterSend struct{}

func (stallAfterSend) DialHook(next redis.DialHook) redis.DialHook { return next }

func (stallAfterSend) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return next
}

func (stallAfterSend) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		if cmd.Name() == "xadd" {
			defer testenv.Stall()
		}
		return next(ctx, cmd)
	}
}

func TestOrderIsShippedOnceWhileItsSenderIsPaused(t *testing.T) {
	t.Parallel()
	if args := testenv.ChildArgs(); args != nil {
		onShop(t, args[0], args[1], func(s shop) {
			s.rdb.AddHook(stallAfterSend{})
			wantAnswer(t, s, "200 queued")
		})
		return
	}
	redisURL, postgresURL := startServers(t)
	resumeSender := testenv.StopChild(t, redisURL, postgresURL)
	onShop(t, redisURL, postgresURL, func(s shop) {
		ctx := t.Context()
		wantAnswer(t, s, "503 the order is busy, try again")
		// A worker receives the message and dies, and the stream gets a duplicate.
		s.rdb.XGroupCreate(ctx, stream, group, "0")
		dead := reader{rdb: s.rdb, consumer: "dead", redeliverAfter: time.Minute, cursor: firstID}
		received, err := dead.receive(ctx)
		if err != nil || len(received) != 1 {
			t.Fatalf("got %d messages, %v; want 1 message and no error", len(received), err)
		}
		if err := s.rdb.XAdd(ctx, &redis.XAddArgs{Stream: stream, Values: received[0].Values}).Err(); err != nil {
			t.Fatal(err)
		}
		drain(t, s, 2)
		resumeSender()
		wantOrder(t, s, "shipped, parcels: 1")
		wantAnswer(t, s, "409 the order has been shipped")
	})
}

func TestOrderSurvivesAFailedEnqueueAndALostTicket(t *testing.T) {
	t.Parallel()
	redisURL, postgresURL := startServers(t)
	onShop(t, redisURL, postgresURL, func(s shop) {
		ctx := t.Context()
		s.rdb.Set(ctx, stream, "no stream", 0)
		wantAnswer(t, s, "503 try again")
		s.rdb.Del(ctx, stream)
		wantAnswer(t, s, "200 queued")
		wantOrder(t, s, "new, parcels: 0")
		if s.rdb.Del(ctx, "fenced:{order/7}:lock").Val() != 1 {
			t.Error("the order was not locked")
		}
		s.rdb.XAdd(ctx, &redis.XAddArgs{Stream: stream, Values: []any{"ticket", "damaged"}})
		drain(t, s, 2)
		wantOrder(t, s, "shipped, parcels: 1")
	})
}

func TestMessageOfAShippedOrderFreesItsLockAndWaitsForNoOther(t *testing.T) {
	t.Parallel()
	redisURL, postgresURL := startServers(t)
	onShop(t, redisURL, postgresURL, func(s shop) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		wantAnswer(t, s, "200 queued")
		if _, err := s.db.ExecContext(ctx, "UPDATE handover_order SET status = 'shipped', parcels = 1"); err != nil {
			t.Fatal(err)
		}
		message := s.rdb.XRange(ctx, stream, "-", "+").Val()[0]
		if err := s.process(ctx, message); err != nil {
			t.Fatal(err)
		}
		err := s.locker.TryDo(t.Context(), "order/7", nil, func(context.Context, fencedstore.Fence) error {
			return s.process(ctx, message) // a repeated message, while another holder has the lock
		})
		if err != nil {
			t.Errorf("got %v, want a free lock, and a message that does not wait for it", err)
		}
		wantOrder(t, s, "shipped, parcels: 1")
	})
}

func TestClientIsToldToRetryIfTheServerDiesBeforeItsMessage(t *testing.T) {
	t.Parallel()
	for name, lastStatement := range map[string]string{
		"before its INSERT": "SELECT 1",
		"after its INSERT":  "INSERT INTO handover_order VALUES ('order/7', 'new')",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			redisURL, postgresURL := startServers(t)
			onShop(t, redisURL, postgresURL, func(dead shop) {
				err := dead.locker.TryDo(t.Context(), "order/7", nil, func(ctx context.Context, _ fencedstore.Fence) error {
					if _, err := dead.db.ExecContext(ctx, lastStatement); err != nil {
						return err
					}
					return dead.rdb.Close() // the lock stays behind
				})
				if err != nil {
					t.Fatal(err)
				}
			})
			onShop(t, redisURL, postgresURL, func(s shop) {
				wantAnswer(t, s, "503 the order is busy, try again")
				s.rdb.Del(t.Context(), "fenced:{order/7}:lock") // as after the TTL
				wantAnswer(t, s, "200 queued")
				drain(t, s, 1)
				wantOrder(t, s, "shipped, parcels: 1")
			})
		})
	}
}

func TestLoneWorkerGetsPastTheTicketOfALaterMessage(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	redisURL, postgresURL := startServers(t)
	onShop(t, redisURL, postgresURL, func(s shop) {
		wantAnswer(t, s, "200 queued")
		s.rdb.Del(t.Context(), "fenced:{order/7}:lock") // the ticket expires
		wantAnswer(t, s, "200 queued")
		drain(t, s, 1)
		wantOrder(t, s, "shipped, parcels: 1")
	})
}

func TestFailingOrdersDoNotHoldUpOthers(t *testing.T) {
	t.Parallel()
	redisURL, postgresURL := startServers(t)
	onShop(t, redisURL, postgresURL, func(s shop) {
		ctx := t.Context()
		_, err := s.db.ExecContext(ctx, "ALTER TABLE handover_order ADD CHECK (parcels = 0 OR name IN ('order/11', 'order/12'))")
		if err != nil {
			t.Fatal(err)
		}
		for i := range 12 {
			if err := s.locker.TryDo(ctx, fmt.Sprint("order/", i+1), nil, s.submit); err != nil {
				t.Fatal(err)
			}
		}
		// A worker receives eleven messages and dies. The twelfth is still new.
		s.rdb.XGroupCreate(ctx, stream, group, "0")
		err = s.rdb.XReadGroup(ctx, &redis.XReadGroupArgs{Streams: []string{stream, ">"}, Group: group, Consumer: "dead", Count: 11}).Err()
		if err != nil {
			t.Fatal(err)
		}
		stop := startWorkers(t, s, 1, time.Millisecond) // some failed order is always due again
		defer stop()
		testenv.Eventually(t, time.Minute, "the last two orders are shipped", func() bool {
			var parcels int
			err := s.db.QueryRowContext(ctx, "SELECT sum(parcels) FROM handover_order").Scan(&parcels)
			return err == nil && parcels == 2
		})
	})
}
