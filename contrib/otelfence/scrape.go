package otelfence

import (
	"context"
	"time"
)

// exportGracePeriod is how long WaitForScrape gives an exporter to send the collected metrics.
const exportGracePeriod = time.Second

// WaitForScrape keeps a process that is about to exit from losing its last events, such as the
// refused write that ends it. It returns one second after those events were collected. If that time
// has passed, or there were no events, it returns at once. Keep serving the metrics meanwhile, and
// give ctx a deadline above the scrape interval. If ctx ends first, it returns ctx.Err. It also
// works after Close.
//
// log.Fatal and os.Exit skip deferred calls, so call WaitForScrape before them. Any request for the
// metrics ends the wait, so of two Prometheus servers only one may see the events.
func (t *Telemetry) WaitForScrape(ctx context.Context) error {
	next, collected := t.lastEvents.collection()
	if next != nil {
		select {
		case <-next:
			collected = time.Now()
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	if time.Since(collected) >= exportGracePeriod {
		return nil
	}
	select {
	case <-time.After(exportGracePeriod - time.Since(collected)):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
