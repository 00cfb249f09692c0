package costs_test

import (
	"context"
	"fmt"
	"math"
	"net"
	"sync/atomic"
	"testing"
	"time"
)

type cost struct {
	trips      int64 // round trips to the database
	commits    int64 // only commits that wait for the disk
	redisTrips int64
}

func (c cost) String() string { return fmt.Sprintf("%d / %d", c.trips, c.commits) }

// measure returns the lowest counts of several runs. A single run can include unrelated round
// trips, such as connecting, preparing statements, or periodic checks of privileges and
// connections.
func (c *client) measure(t *testing.T, run job) cost {
	t.Helper()
	const runs = 8
	lowest := cost{math.MaxInt64, math.MaxInt64, math.MaxInt64}
	before := c.total(t)
	for range runs {
		must(t, run(t.Context()))
		after := c.total(t)
		lowest.trips = min(lowest.trips, after.trips-before.trips)
		lowest.commits = min(lowest.commits, after.commits-before.commits)
		lowest.redisTrips = min(lowest.redisTrips, after.redisTrips-before.redisTrips)
		before = after
	}
	return lowest
}

// measureClaim measures a job that does nothing. Even that has a cost, because taking a lock writes
// its fence to the database.
func (c *client) measureClaim(t *testing.T) cost {
	t.Helper()
	return c.measure(t, c.locked(func(context.Context) error { return nil }))
}

func (c *client) total(t *testing.T) cost {
	t.Helper()
	return cost{trips: c.site.dialer.trips.Load(), commits: c.site.commits(t), redisTrips: c.redisDialer.trips.Load()}
}

// countingDialer counts the round trips of its connections. A round trip is a write followed by a
// read, so a request that gets no reply does not count.
type countingDialer struct {
	trips atomic.Int64
	sent  atomic.Int64 // bytes
}

func (d *countingDialer) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	return &countingConn{Conn: conn, dialer: d}, nil
}

func (d *countingDialer) Dial(network, address string) (net.Conn, error) {
	return d.DialContext(context.Background(), network, address)
}

func (d *countingDialer) DialTimeout(network, address string, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	return d.DialContext(ctx, network, address)
}

type countingConn struct {
	net.Conn
	dialer *countingDialer
	wrote  atomic.Bool
}

func (c *countingConn) Write(p []byte) (int, error) {
	c.wrote.Store(true)
	c.dialer.sent.Add(int64(len(p)))
	return c.Conn.Write(p)
}

func (c *countingConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if n > 0 && c.wrote.Swap(false) {
		c.dialer.trips.Add(1)
	}
	return n, err
}
