package otelfence_test

import (
	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/contrib/otelfence"
	"github.com/fenced-go/fenced/fencedlock"
)

func Example() {
	rdb := redis.NewClient(&redis.Options{Addr: "127.0.0.1:6379"})

	telemetry, err := otelfence.New(nil) // once, after the global providers are set
	if err != nil {
		panic(err)
	}
	locker, err := fencedlock.New(rdb, &fencedlock.Options{Hooks: telemetry.Hooks(nil)}) // or Hooks(yours)
	if err != nil {
		panic(err)
	}
	defer func() { _ = locker.Close() }()
}
