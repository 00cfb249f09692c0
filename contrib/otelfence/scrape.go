package otelfence

import (
	"context"
	"time"
)

// exportGracePeriod is how long WaitForScrape gives an exporter to send the collected metrics.
const exportGracePeriod = time.Second

// WaitForScrape blocks until the latest events, such as a refused write, have been scraped. Call it
// before the process exits, so that those events are not lost. It returns one second after the
// scrape, which gives the exporter time to send them. If there were no events, or they were scraped
// over a second ago, it returns at once.
//
// Keep serving the metrics meanwhile, and give ctx a timeout above the scrape interval. If ctx ends
// first, WaitForScrape returns ctx.Err. It also works after Close.
//
// log.Fatal and os.Exit skip deferred calls, so call WaitForScrape before them. Any request for the
// metrics ends the wait, so a second Prometheus server may miss the events.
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
