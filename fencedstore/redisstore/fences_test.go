package redisstore

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/testenv"
)

func fenceOn(resource string, id int64) fencedstore.Fence {
	return fencedstore.Fence{Resource: resource, ID: id, Holder: "h"}
}

// claimedAt is a mock lease for a lock whose fence was claimed at these stores.
type claimedAt []fencedstore.Claimer

func (claimedAt) Remaining() time.Duration        { return time.Hour }
func (claimedAt) Released() bool                  { return false }
func (c claimedAt) Stores() []fencedstore.Claimer { return c }

// under returns ctx with the given fences, as DoMany would pass it to its callback.
func under(ctx context.Context, lease claimedAt, fences ...fencedstore.Fence) context.Context {
	var tenures []fencedstore.Tenure
	for _, f := range fences {
		tenures = append(tenures, fencedstore.Tenure{Fence: f, Lease: lease})
	}
	return fencedstore.WithTenures(ctx, tenures...)
}

func TestLostLockOfASetRefusesTheWrite(t *testing.T) {
	t.Parallel()
	s, ctx := claimed(t, testenv.NewRedis(t)), t.Context()
	a, b, successor := fenceOn("set-a", 1), fenceOn("set-b", 1), fenceOn("set-b", 2)
	wantErr(t, errors.Join(s.Claim(ctx, a), s.Claim(ctx, b)), nil)
	both := under(ctx, claimedAt{s}, a, b)
	transfer := func(p redis.Pipeliner) error { return p.MSet(ctx, "a", 100, "b", 100).Err() }
	wantErr(t, s.Pipelined(both, a, transfer), nil)
	wantErr(t, errors.Join(s.Claim(ctx, successor), incr(ctx, s, successor, "b")), nil)

	observed := make(chan fencedstore.Fence, 2)
	defer fencedstore.Observe(fencedstore.Observer{WriteRefused: func(ctx context.Context, f fencedstore.Fence, _ error) {
		if ctx == both {
			observed <- f
		}
	}})()
	err := s.Pipelined(both, a, transfer)
	if e, ok := errors.AsType[*fencedstore.StaleError](err); !ok || e.Fence != b || e.Newest != 2 {
		t.Fatalf("got %v, want %v to be stale", err, b)
	}
	if len(observed) != 1 || <-observed != b {
		t.Errorf("the observer did not hear once of %v", b)
	}
	wantValue(t, s, "b", "101")
	wantErr(t, incr(fencedstore.WithoutFences(both), s, a, "a"), nil)
}

func TestOtherFencesOfTheContext(t *testing.T) {
	t.Parallel()
	single, nodes := testenv.NewRedis(t), testenv.NewRedisCluster(t, 1)
	for name, c := range map[string]struct {
		client redis.UniversalClient
		tag    string // hash tag of the second fence's resource
		apart  bool   // that tag is in another cluster slot than {x}
	}{
		"one server":              {redis.NewClient(&redis.Options{Addr: single.Addr()}), "{y}", false},
		"one slot":                {redis.NewClusterClient(&redis.ClusterOptions{Addrs: testenv.Addrs(nodes...)}), "{x}", false},
		"two slots":               {redis.NewClusterClient(&redis.ClusterOptions{Addrs: testenv.Addrs(nodes...)}), "{y}", true},
		"two slots, plain client": {redis.NewClient(&redis.Options{Addr: nodes[0].Addr()}), "{y}", true},
	} {
		s, ctx := open(t, c.client, name), t.Context()
		twin, foreign := open(t, c.client, name), open(t, c.client, "foreign")
		f, key, applied := fenceOn("{x}", 1), "{x}"+name, 0
		wantErr(t, s.Claim(ctx, f), nil)
		for i, row := range []struct {
			mark      fencedstore.Fence // the stored claim for the second fence's resource
			here      bool
			want      error
			wantApart error
		}{
			{fence(5), true, nil, fencedstore.ErrInvalidArgument},
			{fence(6), true, fencedstore.ErrStale, fencedstore.ErrInvalidArgument},
			{fence(4), true, fencedstore.ErrNotClaimed, fencedstore.ErrInvalidArgument},
			{fence(0), true, fencedstore.ErrNotClaimed, fencedstore.ErrInvalidArgument},
			{fence(5), false, nil, fencedstore.ErrInvalidArgument},
			{fence(6), false, fencedstore.ErrStale, fencedstore.ErrStale},
			{fencedstore.Fence{ID: 5, Holder: "other"}, false, fencedstore.ErrFenceReused, fencedstore.ErrFenceReused},
			{fence(4), false, nil, nil},
			{fence(0), false, nil, nil},
		} {
			other, lease, want := fenceOn(fmt.Sprint(c.tag, i), 5), claimedAt{foreign}, row.want
			row.mark.Resource = other.Resource
			if row.mark.ID > 0 {
				wantErr(t, s.Claim(ctx, row.mark), nil)
			}
			if row.here {
				lease = claimedAt{twin}
			}
			if c.apart {
				want = row.wantApart
			}
			if want == nil {
				applied += 2
			}
			if err := incr(under(under(ctx, lease, other), claimedAt{s}, f), s, f, key); !errors.Is(err, want) {
				t.Errorf("%s, row %d: got %v, want %v", name, i, err, want)
			}
			if err := incr(under(ctx, lease, other), s, f, key); !errors.Is(err, want) {
				t.Errorf("%s, row %d, in a context that lacks f: got %v, want %v", name, i, err, want)
			}
			wantErr(t, incr(fencedstore.WithoutFences(under(ctx, lease, other)), s, f, "{x}"), nil)
		}
		wantValue(t, s, key, fmt.Sprint(applied))
	}
}

func TestLargestSetIsGuarded(t *testing.T) {
	t.Parallel()
	s, ctx := claimed(t, testenv.NewRedis(t)), t.Context()
	fences, p := make([]fencedstore.Fence, 10_000), s.client.Pipeline()
	for i := range fences {
		fences[i] = fenceOn(fmt.Sprint(i), 1)
		p.HSet(ctx, s.markKey(fences[i].Resource), "mark", formatMark(fences[i]))
	}
	_, err := p.Exec(ctx)
	wantErr(t, err, nil)
	all := under(ctx, claimedAt{s}, fences...)
	wantErr(t, errors.Join(incr(all, s, fences[0], "n"), s.Claim(ctx, fenceOn("9999", 2))), nil)
	wantErr(t, incr(all, s, fences[0], "n"), fencedstore.ErrStale)
}

func TestRetryFindsItsReceiptAfterAnotherLockIsLost(t *testing.T) {
	t.Parallel()
	server, ctx := testenv.NewRedis(t), t.Context()
	successor, b := claimed(t, server), fenceOn("b", 1)
	wantErr(t, errors.Join(successor.Claim(ctx, b), incr(ctx, successor, b, "loads the script")), nil)
	dial := loseFirstReply(func([]byte) { wantErr(t, successor.Claim(ctx, fenceOn("b", 2)), nil) })
	s := open(t, redis.NewClient(&redis.Options{Addr: server.Addr(), Dialer: dial}), "")
	wantErr(t, incr(under(ctx, claimedAt{s}, fence(1), b), s, fence(1), "n"), nil)
	wantValue(t, s, "n", "1")
}
