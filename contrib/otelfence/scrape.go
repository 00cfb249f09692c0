package otelfence

import (
	"context"
	"time"
)

// exportGracePeriod is how long WaitForScrape gives an exporter to send the collected metrics.
const exportGracePeriod = time.Second

// WaitForScrape blocks until the latest events, such as a refused write, have been scraped. Call it
// before the process exits, so that those events are not lost. Remember that log.Fatal and os.Exit
// skip deferred calls. WaitForScrape also works after Close.
//
// Keep serving the metrics during the wait, and give ctx a timeout above the scrape interval.
// WaitForScrape returns:
//   - one second after the scrape, which gives the exporter time to send the events
//   - at once, if there were no events, or they were scraped over a second ago
//   - with ctx.Err, if ctx ends first
//
// Any request for the metrics counts as the scrape. With two Prometheus servers, one may therefore
// miss the events.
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
