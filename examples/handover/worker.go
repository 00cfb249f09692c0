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
	for consumer := rand.Text(); ctx.Err() == nil; {
		messages, err := s.receive(context.WithoutCancel(ctx), consumer, redeliverAfter)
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

// receive returns an abandoned message, or else waits a moment for a new one.
func (s shop) receive(ctx context.Context, consumer string, redeliverAfter time.Duration) ([]redis.XMessage, error) {
	abandoned, _, err := s.rdb.XAutoClaim(ctx, &redis.XAutoClaimArgs{
		Stream: stream, Group: group, Consumer: consumer, MinIdle: redeliverAfter, Start: "0", Count: 1,
	}).Result()
	if err != nil || len(abandoned) > 0 {
		return abandoned, err
	}
	streams, err := s.rdb.XReadGroup(ctx, &redis.XReadGroupArgs{
		Streams: []string{stream, ">"}, Group: group, Consumer: consumer, Count: 1, Block: min(redeliverAfter, time.Second),
	}).Result()
	switch {
	case errors.Is(err, redis.Nil):
		return nil, nil
	case err != nil:
		return nil, err
	}
	return streams[0].Messages, nil
}

func (s shop) process(ctx context.Context, m redis.XMessage) error {
	text, _ := m.Values["ticket"].(string)
	ticket, err := fencedlock.ParseTicket(text)
	if err != nil {
		log.Printf("message %s is dropped: %v", m.ID, err)
		return nil
	}
	return s.locker.DoTicket(ctx, ticket, nil, s.ship)
}

// ship sends one parcel, unless an earlier holder has done so.
func (s shop) ship(ctx context.Context, fences []fencedstore.Fence) error {
	order := fences[0].Resource
	var status string
	if err := s.db.QueryRowContext(ctx, "SELECT status FROM handover_order WHERE name = $1", order).Scan(&status); err != nil {
		return err
	}
	if status == "shipped" {
		log.Printf("%s was shipped before", order)
		return nil
	}
	if _, err := s.db.ExecContext(ctx, "UPDATE handover_order SET status = 'shipped', parcels = parcels + 1 WHERE name = $1", order); err != nil {
		return err
	}
	log.Printf("%s is shipped", order)
	return nil
}
