package drivers_test

import (
	"context"
	"database/sql"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lib/pq"

	"github.com/fenced-go/fenced/fencedstore"
	fencedpg "github.com/fenced-go/fenced/fencedstore/postgres"
)

// fenced reads an unexported field of lib/pq to decide whether the guard can stay prepared. If this
// test fails after a lib/pq upgrade, check that field.
func TestGuardOnLibpqTakesOneRoundTrip(t *testing.T) {
	t.Parallel()
	url := database(t)
	held := fencedstore.NewContext(t.Context(), claimed(t, newStore(t, openPool(t, url), nil), 5))
	inner, err := pq.NewConnector(url)
	check(t, err)
	var dialer roundTripDialer
	inner.Dialer(&dialer)
	connector, err := fencedpg.NewConnector(inner, nil)
	check(t, err)
	db := sql.OpenDB(connector)
	defer func() { _ = db.Close() }()
	roundTrips := func(ctx context.Context) int64 {
		before := dialer.roundTrips.Load()
		check(t, inTx(ctx, db, func(tx *sql.Tx) error {
			return errorOf(tx.ExecContext(ctx, "UPDATE account SET balance = 1"))
		}))
		return dialer.roundTrips.Load() - before
	}
	roundTrips(held) // connects and prepares
	if guarded, plain := roundTrips(held), roundTrips(t.Context()); guarded != plain+1 {
		t.Errorf("got %d round trips with a fence and %d without, want one more", guarded, plain)
	}
}

// roundTripDialer is a [pq.Dialer] that counts round trips, that is, writes that follow a read.
type roundTripDialer struct {
	roundTrips atomic.Int64
	wrote      atomic.Bool
}

func (d *roundTripDialer) Dial(network, address string) (net.Conn, error) {
	return d.DialTimeout(network, address, time.Minute)
}

func (d *roundTripDialer) DialTimeout(network, address string, timeout time.Duration) (net.Conn, error) {
	conn, err := (&net.Dialer{Timeout: timeout}).DialContext(context.Background(), network, address)
	return roundTripConn{conn, d}, err
}

type roundTripConn struct {
	net.Conn
	dialer *roundTripDialer
}

func (c roundTripConn) Write(p []byte) (int, error) {
	if !c.dialer.wrote.Swap(true) {
		c.dialer.roundTrips.Add(1)
	}
	return c.Conn.Write(p)
}

func (c roundTripConn) Read(p []byte) (int, error) {
	c.dialer.wrote.Store(false)
	return c.Conn.Read(p)
}
