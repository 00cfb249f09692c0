package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net/http"
	"strconv"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
)

var errShipped = errors.New("the order has been shipped")

func (s shop) handler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("POST /orders/{id}", func(w http.ResponseWriter, r *http.Request) {
		id, err := strconv.ParseUint(r.PathValue("id"), 10, 64)
		if err != nil {
			http.Error(w, "the ID of an order is a number", http.StatusBadRequest)
			return
		}
		err = s.locker.TryDo(r.Context(), fmt.Sprint("order/", id), nil, s.submit)
		switch {
		case err == nil:
			_, _ = fmt.Fprintln(w, "queued")
		case errors.Is(err, fencedlock.ErrHeld):
			// A held lock does not prove that the order is queued: its holder may have died before that.
			http.Error(w, "the order is busy, try again", http.StatusServiceUnavailable)
		case errors.Is(err, errShipped):
			http.Error(w, err.Error(), http.StatusConflict)
		default: // submit is safe to repeat, even if it has begun
			log.Print(err)
			http.Error(w, "try again", http.StatusServiceUnavailable)
		}
	})
	return mux
}

// submit records an order, and leaves it and its lock to a worker.
func (s shop) submit(ctx context.Context, f fencedstore.Fence) error {
	var status string
	err := s.db.QueryRowContext(ctx, `INSERT INTO handover_order AS o (name, status) VALUES ($1, 'new')
		ON CONFLICT (name) DO UPDATE SET status = o.status RETURNING status`, f.Resource).Scan(&status)
	if err != nil {
		return err
	}
	if status == "shipped" {
		return errShipped
	}
	// All writes come before the message: a worker may take the lock as soon as it is sent.
	return fencedlock.HandOver(ctx, 10*time.Minute, func(ctx context.Context, ticket fencedlock.Ticket) error {
		return s.rdb.XAdd(ctx, &redis.XAddArgs{Stream: stream, Values: []any{"ticket", ticket}}).Err()
	})
}
