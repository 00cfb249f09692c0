package runlog

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/redis/go-redis/v9"
)

const (
	timeout = 3 * time.Second
	// lateReplies is how long the rest of a quorum may take after its majority. A record on all
	// servers survives the restart of one.
	lateReplies = 100 * time.Millisecond
)

// askMajority returns the replies of at least a majority of servers. A missing key is "".
func askMajority(ctx context.Context, servers []redis.UniversalClient, ask func(context.Context, redis.UniversalClient) (string, error)) ([]string, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	type reply struct {
		value string
		err   error
	}
	replies := make(chan reply, len(servers))
	for _, server := range servers {
		go func() {
			value, err := ask(ctx, server)
			replies <- reply{value, err}
		}()
	}
	var values []string
	var failure error
	majority := len(servers)/2 + 1
	for pending := len(servers); pending > 0; pending-- {
		select {
		case <-ctx.Done():
			failure, pending = fmt.Errorf("no reply from Redis: %w", ctx.Err()), 0
		case r := <-replies:
			if r.err != nil && !errors.Is(r.err, redis.Nil) {
				failure = r.err
				continue
			}
			values = append(values, r.value)
			if len(values) == majority {
				time.AfterFunc(lateReplies, cancel)
			}
		}
	}
	if len(values) < majority {
		return nil, failure
	}
	return values, nil
}
