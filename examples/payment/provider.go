package main

import "context"

// provider is a fake payment API. It is not safe for concurrent use.
type provider struct {
	hasKeys  bool           // whether the provider drops a repeated idempotency key
	fault    func()         // runs after the first payment of a key, before the reply
	payments map[string]int // how often each key was paid
}

func (api *provider) pay(ctx context.Context, p payout) error {
	isRepeat := api.payments[p.key] > 0
	if !isRepeat || !api.hasKeys {
		api.payments[p.key]++
	}
	if !isRepeat {
		api.fault()
	}
	return ctx.Err()
}
