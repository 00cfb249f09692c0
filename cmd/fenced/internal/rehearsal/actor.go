package rehearsal

import (
	"cmp"
	"context"
	"net"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/cmd/fenced/internal/refusal"
	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
)

// actor stands for one process of a service. It shares no connection with another.
type actor struct {
	clients []redis.UniversalClient
	store   *store
	locker  *fencedlock.Locker
}

// newActor passes its connections to Redis through wrap. wrap and toPostgres may be nil.
func (r *rehearsal) newActor(ctx context.Context, wrap func(net.Conn) net.Conn, toPostgres *link) (_ *actor, err error) {
	a := &actor{}
	defer func() {
		if err != nil {
			a.close()
		}
	}()
	if a.clients, err = r.OpenRedis(ctx, wrap); err != nil {
		return nil, err
	}
	if a.store, err = r.newStore(ctx, toPostgres); err != nil {
		return nil, err
	}
	options := r.Lock
	options.Stores = []fencedstore.Claimer{a.store}
	if r.Quorum {
		a.locker, err = fencedlock.NewQuorum(a.clients, &options)
	} else {
		a.locker, err = fencedlock.New(a.clients[0], &options)
	}
	return a, err
}

// connect lets clients find their primary before a lease runs: a silent sentinel delays that by
// seconds. A quorum does not wait for a silent node.
func (r *rehearsal) connect(ctx context.Context, clients ...redis.UniversalClient) {
	if !r.Quorum {
		eachClient(ctx, clients, func(c redis.UniversalClient) { _ = c.Ping(ctx) }) // the next call reports errors
	}
}

func (a *actor) runJob(ctx context.Context, name string) error {
	lock, err := a.locker.Acquire(ctx, name, nil)
	if err != nil {
		return err
	}
	return cmp.Or(a.wantAccepted(ctx, lock.Fence()), lock.Release(ctx))
}

const oneDatabaseRemedy = "make sure that every connection of the Postgres address leads to the same primary"

func (a *actor) wantAccepted(ctx context.Context, newest fencedstore.Fence) error {
	err := a.store.write(ctx, newest)
	if refusal.Is(err) {
		return &violation{"the newest holder's write was refused: " + err.Error(), oneDatabaseRemedy}
	}
	return err
}

func (a *actor) wantRefused(ctx context.Context, older fencedstore.Fence) error {
	err := a.store.write(ctx, older)
	switch {
	case err == nil:
		return &violation{"a stale write was accepted", oneDatabaseRemedy + ", and that the functions of the schema fencedstore are unchanged"}
	case refusal.Is(err):
		return nil
	}
	return err
}

// close releases the actor's locks.
func (a *actor) close() {
	if a.locker != nil {
		_ = a.locker.Close() // the clean-up deletes what is left
	}
	for _, c := range a.clients {
		_ = c.Close()
	}
	if a.store != nil {
		a.store.close()
	}
}
