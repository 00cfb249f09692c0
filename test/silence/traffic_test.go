package silence_test

import (
	"context"
	"crypto/rand"
	"database/sql"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/httpfence"
	"github.com/fenced-go/fenced/fencedstore/memstore"
	"github.com/fenced-go/fenced/fencedstore/redisstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat"
	"github.com/fenced-go/fenced/internal/testenv"
)

const (
	// tick is the interval between the calls of steady traffic.
	tick        = 100 * time.Millisecond
	callTimeout = 3 * time.Second
	// A client has recovered when healthyStreak calls in a row have succeeded.
	healthyStreak = 10
	// maxLag is how much later than the bare client fenced may recover.
	maxLag = 10 * time.Second
	// poolSize is how many connections a client has when the fault begins.
	poolSize = 8
)

// caller is a client behind its own proxy. Each call gets a new name.
type caller struct {
	proxy *testenv.Proxy
	call  func(ctx context.Context, name string) error
}

// workload is the same work with fenced and with the bare client.
type workload struct {
	name string
	open func(t *testing.T) (fenced, bare caller)
	// delay is the network's latency, each way.
	delay time.Duration
	// isFirst skips the warm-up, so that the fault hits the client's first call.
	isFirst bool
	// extraCalls start together with the call of each tick, so that claims form groups.
	extraCalls int
}

var workloads = []workload{
	{name: "pgx pool", open: sqlCallers(pgxPool, ""), extraCalls: 1},
	{name: "pgx driver", open: sqlCallers(pgxDriver, "pgx"), extraCalls: 1},
	{name: "MySQL", open: sqlCallers(mysqlDriver, "mysql")},
	// With these delays, one read of the register or one probe takes longer than a tick.
	{name: "S3 Put", open: s3Callers(put), delay: 3 * tick / 4},
	{name: "S3 first Publish", open: s3Callers(publish), delay: tick / 10, isFirst: true},
	{name: "S3 Publish", open: s3Callers(publish)},
	{name: "Redis data", open: redisDataCallers},
	{name: "HTTP", open: httpCallers},
	{name: "lock", open: lockCallers},
}

// Calls overlap without a pause, so whatever they share always has a waiter. A stuck request must
// not stop the later calls.
func TestSteadyTrafficRecoversLikeTheBareClient(t *testing.T) {
	slow(t)
	faults := map[string]func(*testing.T, *testenv.Proxy){
		"all connections": func(_ *testing.T, proxy *testenv.Proxy) { proxy.Silence() },
		"one request": func(t *testing.T, proxy *testenv.Proxy) {
			t.Helper()
			silenceAt(t, proxy, stuckConnection, func([]byte) bool { return true })
		},
	}
	for _, w := range workloads {
		for faultName, inject := range faults {
			t.Run(w.name+"/"+faultName, func(t *testing.T) {
				t.Parallel()
				fenced, bare := w.open(t)
				for _, c := range []caller{fenced, bare} {
					t.Cleanup(func() { _ = c.proxy.Close() }) // first, or a stuck connection blocks its pool's Close
					if !w.isFirst {
						c.warmUp(t)
					}
					c.proxy.Delay(w.delay)
				}
				// pgx pings a connection that has been idle for a second, so that getting the
				// connection can hang too.
				time.Sleep(time.Second + tick) //nolint:forbidigo // the idle time is the condition
				inject(t, fenced.proxy)
				inject(t, bare.proxy)

				var got, want recovery
				var running sync.WaitGroup
				running.Go(func() { got = fenced.runTraffic(t, 1+w.extraCalls) })
				running.Go(func() { want = bare.runTraffic(t, 1+w.extraCalls) })
				running.Wait()
				t.Logf("fenced: %v; bare: %v", got, want)
				if got.after >= patience || got.after > want.after+maxLag {
					t.Errorf("fenced must recover within %v of the bare client; its last error is: %v", maxLag, got.lastErr)
				}
			})
		}
	}
}

// warmUp fills the client's pool. The delay makes the calls overlap.
func (c caller) warmUp(t *testing.T) {
	t.Helper()
	must(t, c.call(withPatience(t), rand.Text()))
	c.proxy.Delay(tick / 10)
	var results []<-chan error
	for range poolSize {
		ctx := withPatience(t)
		results = append(results, start(func() error { return c.call(ctx, rand.Text()) }))
	}
	for _, result := range results {
		must(t, await(t, result))
	}
}

// recovery is the result of steady traffic after a fault.
type recovery struct {
	after       time.Duration // at least patience if the client has not recovered
	calls, lost int
	lastErr     error
}

func (r recovery) String() string {
	return fmt.Sprintf("%d of %d calls lost in %v", r.lost, r.calls, r.after.Round(tick))
}

// runTraffic makes calls until the client has recovered, and waits for them to end. It counts only
// successes after the first calls have timed out, because such a timeout can cause further harm.
func (c caller) runTraffic(t *testing.T, callsPerTick int) (r recovery) {
	t.Helper()
	results := make(chan error)
	count := func(err error) {
		r.calls++
		if err != nil {
			r.lost++
			r.lastErr = err
		}
	}
	began := time.Now()
	ticks := time.Tick(tick)
	var started, streak int
	for streak < healthyStreak && r.after < patience {
		select {
		case <-ticks:
			for range callsPerTick {
				started++
				go func() {
					ctx, cancel := context.WithTimeout(t.Context(), callTimeout)
					defer cancel()
					results <- c.call(ctx, rand.Text())
				}()
			}
		case err := <-results:
			count(err)
			streak++
			if err != nil || r.after < callTimeout {
				streak = 0
			}
		}
		r.after = time.Since(began)
	}
	for r.calls < started {
		select {
		case err := <-results:
			count(err)
		case <-time.After(patience):
			t.Errorf("%d calls still hang %v after their deadline", started-r.calls, patience)
			return r
		}
	}
	return r
}

func newCaller(t *testing.T, upstream string) caller {
	t.Helper()
	proxy, err := testenv.NewProxy(upstream)
	must(t, err)
	t.Cleanup(func() { _ = proxy.Close() })
	return caller{proxy: proxy}
}

func newFence(resource string) fencedstore.Fence {
	return fencedstore.Fence{Resource: resource, ID: 1, Holder: fencedstore.NewHolder()}
}

// sqlCallers uses a bare pgx pool if bareDriver is empty.
func sqlCallers(k kind, bareDriver string) func(*testing.T) (fenced, bare caller) {
	return func(t *testing.T) (fenced, bare caller) {
		t.Helper()
		s := sharedSite(t, k)
		if bareDriver == "" {
			// pgx takes 15 s to close a silent connection. Leave room for new ones meanwhile.
			s.address += fmt.Sprint("&pool_max_conns=", 2*poolSize)
		}
		proxy, through := s.proxy(t, k)
		c := k.connect(t, through)
		fenced = caller{proxy, func(ctx context.Context, name string) error { return underDo(statements)(ctx, c, name) }}

		bare.proxy, through = s.proxy(t, k)
		if bareDriver == "" {
			pool := openPool(t, through.database).pool
			bare.call = func(ctx context.Context, name string) error { return c.writePgx(ctx, pool, name) }
			return fenced, bare
		}
		db, err := sql.Open(bareDriver, through.database)
		must(t, err)
		t.Cleanup(func() { _ = db.Close() })
		for _, handle := range []*sql.DB{db, c.db} {
			handle.SetMaxOpenConns(poolSize)
			handle.SetMaxIdleConns(poolSize)
		}
		bare.call = func(ctx context.Context, name string) error { return c.writeSQL(ctx, db, name) }
		return fenced, bare
	}
}

type s3Write func(ctx context.Context, store *s3compat.Store, f fencedstore.Fence, key string) error

func put(ctx context.Context, store *s3compat.Store, f fencedstore.Fence, key string) error {
	return store.Put(ctx, f, key, strings.NewReader("v"), nil)
}

func publish(ctx context.Context, store *s3compat.Store, f fencedstore.Fence, key string) error {
	return store.Publish(ctx, f, key, strings.NewReader("v"), nil)
}

func s3Callers(write s3Write) func(*testing.T) (fenced, bare caller) {
	return func(t *testing.T) (fenced, bare caller) {
		t.Helper()
		server := testenv.NewS3(t)
		connect := func() (caller, *s3.Client) {
			c := newCaller(t, strings.TrimPrefix(server.DirectURL(), "http://"))
			return c, s3.New(s3.Options{
				BaseEndpoint: new("http://" + c.proxy.Addr()), Region: "us-east-1", UsePathStyle: true,
				RequestChecksumCalculation: aws.RequestChecksumCalculationWhenRequired,
				Credentials: aws.CredentialsProviderFunc(func(context.Context) (aws.Credentials, error) {
					return aws.Credentials{AccessKeyID: server.AccessKey, SecretAccessKey: server.SecretKey}, nil
				}),
			})
		}
		fenced, api := connect()
		store, err := s3compat.Open(t.Context(), api, server.Bucket, nil)
		must(t, err)
		f := newFence(rand.Text())
		must(t, store.Claim(t.Context(), f))
		fenced.call = func(ctx context.Context, name string) error { return write(ctx, store, f, name) }

		bare, bareAPI := connect()
		bare.call = func(ctx context.Context, name string) error {
			_, err := bareAPI.PutObject(ctx, &s3.PutObjectInput{Bucket: &server.Bucket, Key: &name, Body: strings.NewReader("v")})
			return err
		}
		return fenced, bare
	}
}

// redisCallers returns the client for fenced's caller, whose call is still to be set.
func redisCallers(t *testing.T) (rdb *redis.Client, fenced, bare caller) {
	t.Helper()
	server := testenv.NewRedis(t)
	connect := func() (caller, *redis.Client) {
		c := newCaller(t, server.DirectAddr())
		rdb := redis.NewClient(&redis.Options{Addr: c.proxy.Addr()})
		t.Cleanup(func() { _ = rdb.Close() })
		return c, rdb
	}
	fenced, rdb = connect()
	bare, bareRDB := connect()
	bare.call = func(ctx context.Context, name string) error { return bareRDB.Set(ctx, name, "v", 0).Err() }
	return rdb, fenced, bare
}

func redisDataCallers(t *testing.T) (fenced, bare caller) {
	t.Helper()
	rdb, fenced, bare := redisCallers(t)
	store, err := redisstore.New(rdb, nil)
	must(t, err)
	fenced.call = func(ctx context.Context, name string) error {
		f := newFence(name)
		if err := store.Claim(ctx, f); err != nil {
			return err
		}
		return store.Pipelined(ctx, f, func(p redis.Pipeliner) error { return p.Set(ctx, "{"+name+"}", "v", 0).Err() })
	}
	return fenced, bare
}

func lockCallers(t *testing.T) (fenced, bare caller) {
	t.Helper()
	rdb, fenced, bare := redisCallers(t)
	locker, err := fencedlock.New(rdb, &fencedlock.Options{Logger: quiet})
	must(t, err)
	t.Cleanup(func() { _ = locker.Close() })
	fenced.call = func(ctx context.Context, name string) error {
		return locker.Do(ctx, name, nil, func(context.Context, fencedstore.Fence) error { return nil })
	}
	return fenced, bare
}

func httpCallers(t *testing.T) (fenced, bare caller) {
	t.Helper()
	claims, err := httpfence.NewClaimHandler([]fencedstore.Claimer{memstore.New()}, nil, func(*http.Request, string) error { return nil })
	must(t, err)
	accept := http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})
	mux := http.NewServeMux()
	mux.Handle("/claim", claims)
	mux.Handle("/fenced/{name}", httpfence.Require(func(r *http.Request) string { return r.PathValue("name") }, accept))
	mux.Handle("/bare", accept)
	server := httptest.NewServer(mux)
	t.Cleanup(server.Close)
	connect := func() (c caller, client *http.Client, url string) {
		c = newCaller(t, server.Listener.Addr().String())
		client = &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: poolSize}}
		return c, client, "http://" + c.proxy.Addr()
	}

	fenced, client, url := connect()
	client, err = httpfence.NewClient(client, url)
	must(t, err)
	claimer, err := httpfence.NewClaimer(client, url+"/claim", nil)
	must(t, err)
	fenced.call = func(ctx context.Context, name string) error {
		f := newFence(name)
		if err := claimer.Claim(ctx, f); err != nil {
			return err
		}
		return post(fencedstore.NewContext(ctx, f), client, url+"/fenced/"+name)
	}

	bare, bareClient, bareURL := connect()
	bare.call = func(ctx context.Context, _ string) error { return post(ctx, bareClient, bareURL+"/bare") }
	return fenced, bare
}

func post(ctx context.Context, client *http.Client, url string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, url, http.NoBody)
	if err != nil {
		return err
	}
	resp, err := client.Do(req)
	if err != nil {
		return err
	}
	if resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("got the status %s", resp.Status)
	}
	_ = resp.Body.Close()
	return err
}
