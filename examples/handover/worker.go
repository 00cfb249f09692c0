package main

import (
	"context"
	"crypto/rand"
	"errors"
	"log"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
)

// work ships orders until ctx ends. A message that no worker has acknowledged after
// redeliverAfter is delivered again.
func (s shop) work(ctx context.Context, redeliverAfter time.Duration) error {
	if err := s.rdb.XGroupCreateMkStream(ctx, stream, group, "0").Err(); err != nil && !redis.HasErrorPrefix(err, "BUSYGROUP") {
		return err
	}
	r := reader{rdb: s.rdb, consumer: rand.Text(), redeliverAfter: redeliverAfter, cursor: firstID}
	for ctx.Err() == nil {
		messages, err := r.receive(context.WithoutCancel(ctx))
		if err != nil {
			return err
		}
		for _, m := range messages {
			if err := s.process(ctx, m); err != nil {
				log.Printf("message %s will be delivered again: %v", m.ID, err)
			} else if err := s.rdb.XAck(context.WithoutCancel(ctx), stream, group, m.ID).Err(); err != nil {
				return err
			}
		}
	}
	return nil
}

// firstID is the cursor with which XAUTOCLAIM begins and ends a scan.
const firstID = "0-0"

// reader receives the messages of one worker.
type reader struct {
	rdb            *redis.Client
	consumer       string
	redeliverAfter time.Duration
	cursor         string // where the scan for abandoned messages goes on
}

// receive returns at most one new and one abandoned message, so that failing orders do not hold up
// new ones. If there is nothing to do, it waits a moment.
func (r *reader) receive(ctx context.Context) ([]redis.XMessage, error) {
	// One call examines only ten messages, so the next call must go on behind them.
	abandoned, cursor, err := r.rdb.XAutoClaim(ctx, &redis.XAutoClaimArgs{
		Stream: stream, Group: group, Consumer: r.consumer, MinIdle: r.redeliverAfter, Start: r.cursor, Count: 1,
	}).Result()
	if err != nil {
		return nil, err
	}
	r.cursor = cursor

	wait := min(r.redeliverAfter, time.Second)
	if len(abandoned) > 0 || cursor != firstID {
		wait = -1 // go-redis' value for no wait
	}
	streams, err := r.rdb.XReadGroup(ctx, &redis.XReadGroupArgs{
		Streams: []string{stream, ">"}, Group: group, Consumer: r.consumer, Count: 1, Block: wait,
	}).Result()
	switch {
	case errors.Is(err, redis.Nil):
		return abandoned, nil
	case err != nil:
		return nil, err
	}
	return append(streams[0].Messages, abandoned...), nil
}

func (s shop) process(ctx context.Context, m redis.XMessage) error {
	text, _ := m.Values["ticket"].(string)
	ticket, err := fencedlock.ParseTicket(text)
	if err != nil {
		log.Printf("message %s is dropped: %v", m.ID, err)
		return nil
	}
	// A repeated message must not wait for the lock. ship checks again, under the lock.
	shipped, err := s.isShipped(ctx, ticket.Resources()[0])
	if err != nil {
		return err
	}
	if shipped {
		_ = s.locker.Discard(ctx, ticket) // frees the lock, if the ticket still has it
		return nil
	}
	return s.locker.DoTicket(ctx, ticket, nil, s.ship)
}

func (s shop) isShipped(ctx context.Context, order string) (shipped bool, err error) {
	err = s.db.QueryRowContext(ctx, "SELECT status = 'shipped' FROM handover_order WHERE name = $1", order).Scan(&shipped)
	return shipped, err
}

// ship sends one parcel, unless an earlier holder has done so.
func (s shop) ship(ctx context.Context, fences []fencedstore.Fence) error {
	order := fences[0].Resource
	shipped, err := s.isShipped(ctx, order)
	if err != nil {
		return err
	}
	if shipped {
		log.Printf("%s was shipped before", order)
		return nil
	}
	if _, err := s.db.ExecContext(ctx, "UPDATE handover_order SET status = 'shipped', parcels = parcels + 1 WHERE name = $1", order); err != nil {
		return err
	}
	log.Printf("%s is shipped", order)
	return nil
}
