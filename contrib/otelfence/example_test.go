package otelfence_test

import (
	"context"
	"log"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/contrib/otelfence"
	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/memstore"
)

func Example() {
	rdb := redis.NewClient(&redis.Options{Addr: "127.0.0.1:6379"})
	store := memstore.New()

	telemetry, err := otelfence.New(nil) // once, after the global providers are set
	if err != nil {
		panic(err)
	}
	locker, err := fencedlock.New(rdb, &fencedlock.Options{
		Stores: []fencedstore.Claimer{store},
		Hooks:  telemetry.Hooks(nil), // or Hooks(yours)
	})
	if err != nil {
		panic(err)
	}
	defer func() { _ = locker.Close() }()
}

// A service that exits, such as after ErrStale, first lets Prometheus collect its last events.
func ExampleTelemetry_WaitForScrape() {
	telemetry, err := otelfence.New(nil)
	if err != nil {
		panic(err)
	}
	defer telemetry.Close()

	// The service works here, and keeps serving its metrics.

	ctx, cancel := context.WithTimeout(context.Background(), 25*time.Second) // above the scrape interval
	defer cancel()
	if err := telemetry.WaitForScrape(ctx); err != nil {
		log.Println("the last events were not scraped:", err)
	}
}
