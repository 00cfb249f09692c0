// Package telemetry_test simulates incidents on real services, and checks the resulting metrics and
// alerts in Prometheus.
package telemetry_test

import (
	"context"
	"errors"
	"log"
	"net"
	"net/http"
	"regexp"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/redis/go-redis/v9"
	"go.opentelemetry.io/otel"
	promexporter "go.opentelemetry.io/otel/exporters/prometheus"
	sdkmetric "go.opentelemetry.io/otel/sdk/metric"

	"github.com/fenced-go/fenced/contrib/otelfence"
	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/testenv"
)

const (
	within    = time.Minute
	group     = "billing/"
	ungrouped = "ungrouped" // name of the job that leaves otelfence.Options.Groups unset
)

func TestMain(m *testing.M) {
	serviceRole.RunIfChild()
	testenv.Main(m)
}

type behavior string

const (
	work       behavior = "work"        // runs jobs with Do
	try        behavior = "try"         // runs jobs with TryDo
	hang       behavior = "hang"        // never returns from its job
	lead       behavior = "lead"        // runs for leader with Elect
	writeStale behavior = "write stale" // makes one stale write before it serves metrics
	exitStale  behavior = "exit stale"  // makes one stale write after the first scrape, and exits
	tryOnce    behavior = "try once"    // calls TryDo, and exits
)

// service is a process with a Locker, a Postgres store and OpenTelemetry's Prometheus exporter.
type service struct {
	Job, Resource   string
	Behavior        behavior
	Redis, Postgres string
	Pushgateway     string // if set, the service pushes its metrics, and exits after its work
}

var serviceRole = testenv.Role[service]{Name: "service", Run: func(t *testing.T, s service, _ *testenv.Parent) {
	t.Helper()
	s.run(t.Context())
}}

func awaitOutput(t *testing.T, p *testenv.Child, pattern string) (match []string) {
	t.Helper()
	re := regexp.MustCompile(pattern)
	testenv.Eventually(t, within, "the service prints "+pattern, func() bool {
		select {
		case <-p.Exited():
			t.Fatal("the service has ended")
		default:
		}
		match = re.FindStringSubmatch(p.Output())
		return match != nil
	})
	return match
}

func (s service) run(ctx context.Context) {
	registry := prometheus.NewRegistry()
	exporter, err := promexporter.New(promexporter.WithRegisterer(registry))
	check(err)
	otel.SetMeterProvider(sdkmetric.NewMeterProvider(sdkmetric.WithReader(exporter)))
	opts := &otelfence.Options{LongHold: 30 * time.Second}
	if s.Job != ungrouped {
		opts.Groups = []string{group}
	}
	telemetry, err := otelfence.New(opts)
	check(err)
	pool, err := pgxpool.New(ctx, s.Postgres)
	check(err)
	store, err := postgres.New(pool, nil)
	check(err)
	locker, err := fencedlock.New(redis.NewClient(&redis.Options{Addr: s.Redis}),
		&fencedlock.Options{Stores: []fencedstore.Claimer{store}, Hooks: telemetry.Hooks(nil)})
	check(err)

	if s.Pushgateway != "" {
		stop := startPushing("http://"+s.Pushgateway, s.Job, registry)
		s.work(ctx, locker, store)
		check(locker.Close())
		check(stop())
		return
	}
	if s.Behavior == writeStale {
		s.work(ctx, locker, store)
	}
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", "127.0.0.1:0")
	check(err)
	log.Println("metrics at", listener.Addr())
	metrics, scraped := promhttp.HandlerFor(registry, promhttp.HandlerOpts{}), make(chan struct{}, 1)
	server := &http.Server{ReadHeaderTimeout: within, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		metrics.ServeHTTP(w, r)
		select {
		case scraped <- struct{}{}:
		default:
		}
	})}
	go func() { check(server.Serve(listener)) }()
	switch s.Behavior {
	case writeStale:
		select {}
	case exitStale:
		<-scraped
		s.work(ctx, locker, store)
		// Stay alive until Prometheus has scraped the stale write. The timeout must exceed the
		// scrape interval.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 25*time.Second)
		defer cancel()
		if err := telemetry.WaitForScrape(ctx); err != nil {
			log.Println("the last events were not scraped:", err)
		}
	default:
		s.work(ctx, locker, store)
	}
}

func (s service) work(ctx context.Context, locker *fencedlock.Locker, store *postgres.Store) {
	switch s.Behavior {
	case writeStale, exitStale:
		s.writeStale(ctx, locker, store)
	case tryOnce:
		log.Println("job ended:", locker.TryDo(ctx, group+s.Resource, nil, func(context.Context, fencedstore.Fence) error { return nil }))
	default:
		s.runJobs(ctx, locker, store)
	}
}

func (s service) writeStale(ctx context.Context, locker *fencedlock.Locker, store *postgres.Store) {
	lock, err := locker.Acquire(ctx, group+s.Resource, nil)
	check(err)
	check(locker.ForceRelease(ctx, group+s.Resource, lock.Fence().ID))
	if _, err := store.Exec(ctx, lock.Fence(), "SELECT 1"); !errors.Is(err, fencedstore.ErrStale) {
		log.Fatalf("the stale write returned %v", err)
	}
}

func (s service) runJobs(ctx context.Context, locker *fencedlock.Locker, store *postgres.Store) {
	do := map[behavior]func(context.Context, string, *fencedlock.AcquireOptions, func(context.Context, fencedstore.Fence) error) error{
		work: locker.Do, try: locker.TryDo, hang: locker.Do, lead: locker.Elect,
	}[s.Behavior]
	for range time.Tick(time.Second) {
		err := do(ctx, group+s.Resource, nil, func(ctx context.Context, f fencedstore.Fence) error {
			log.Println("holding")
			if s.Behavior == hang || s.Behavior == lead {
				<-ctx.Done()
			}
			_, err := store.Exec(ctx, f, "SELECT 1")
			return err
		})
		log.Println("job ended:", err)
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
