package takeover_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/httpfence"
	"github.com/fenced-go/fenced/fencedstore/remote"
	"github.com/fenced-go/fenced/internal/testenv"
)

// startAPI runs two replicas of an HTTP service behind nginx, on one database. Each request stores
// its URL path in a transaction, and calls at() with the steps "before", "inside" and "after".
func startAPI(t *testing.T, at func(step, value string)) (url string, pool *pgxpool.Pool) {
	t.Helper()
	_, pool = setUp(t)
	var upstreams []string
	for range 2 {
		s, own := open(t, pool.Config().ConnString())
		claims, err := httpfence.NewClaimHandler([]fencedstore.Claimer{s}, nil, func(*http.Request, string) error { return nil })
		must(t, err)
		mux := http.NewServeMux()
		mux.Handle("/fence/claim", claims)
		mux.Handle("/", httpfence.Require(nil, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			value := r.URL.Path[1:]
			at("before", value)
			err := pgx.BeginFunc(r.Context(), s.RepoWith(nil), func(tx pgx.Tx) error {
				_, err := tx.Exec(r.Context(), upsert, "k", value)
				at("inside", value)
				return err
			})
			if err != nil && !httpfence.WriteError(w, err) {
				http.Error(w, err.Error(), http.StatusInternalServerError)
			}
			at("after", value)
		})))
		replica := httptest.NewServer(mux)
		t.Cleanup(func() {
			replica.Close()
			if own.Stat().AcquireCount() == 0 {
				t.Error("a replica got no request")
			}
		})
		upstreams = append(upstreams, replica.Listener.Addr().String())
	}
	return testenv.NewNginx(t, upstreams...), pool
}

func connectAPI(t *testing.T, url string) (fencedstore.Claimer, writeFunc) {
	t.Helper()
	transport, err := httpfence.NewTransport(&http.Transport{}, url)
	must(t, err)
	client := &http.Client{Transport: transport}
	claimer, err := httpfence.NewClaimer(client, url+"/fence/claim", nil)
	must(t, err)
	return claimer, func(ctx context.Context, f fencedstore.Fence, value string, stall func()) error {
		stall()
		req, _ := http.NewRequestWithContext(fencedstore.NewContext(ctx, f), http.MethodPost, url+"/"+value, nil)
		resp, err := client.Do(req)
		if err != nil {
			return err
		}
		return resp.Body.Close()
	}
}

func TestStoppedCallerBehindNginx(t *testing.T) {
	t.Parallel()
	stoppedHolderIsRefused(t, func() (string, func() string) {
		url, pool := startAPI(t, func(string, string) {})
		return url, func() string { return storedValue(t, pool) }
	}, func(url string) (fencedstore.Claimer, writeFunc) { return connectAPI(t, url) })
}

// A request stalls in one replica of a service, before or inside its transaction. The next holder
// must be able to claim and write through the other replica, and the stalled write must fail.
func TestStalledReplicaNeitherWritesNorBlocks(t *testing.T) {
	t.Parallel()
	for stallAt, want := range map[string]error{"before": fencedstore.ErrStale, "inside": fencedstore.ErrUnknownOutcome} {
		t.Run(stallAt, func(t *testing.T) {
			t.Parallel()
			stalled, resumed, result := make(chan struct{}), make(chan struct{}), make(chan error, 1)
			resume := sync.OnceFunc(func() { close(resumed) })
			defer resume()
			url, pool := startAPI(t, func(step, value string) {
				if step == stallAt && value == "stale" {
					close(stalled)
					<-resumed
				}
			})
			claimer, write := connectAPI(t, url)
			old, next := fencedstore.Fence{Resource: "r", ID: 1, Holder: "a"}, fencedstore.Fence{Resource: "r", ID: 2, Holder: "b"}
			must(t, claimer.Claim(t.Context(), old))
			go func() { result <- write(t.Context(), old, "stale", func() {}) }()
			<-stalled
			// Simulate a short lease that keeps being renewed: it always has 100 ms left. The claim
			// may wait longer than that, and must not treat the lease as expired.
			ctx, cancel := context.WithTimeout(fencedstore.NewLeaseContext(t.Context(), next, func() time.Duration { return 100 * time.Millisecond }), within/2)
			defer cancel()
			must(t, errors.Join(claimer.Claim(ctx, next), write(ctx, next, "successor", func() {})))
			resume()
			if err, got := <-result, storedValue(t, pool); !errors.Is(err, want) || got != "successor" {
				t.Errorf("got %q, and from the stalled replica %v; want %q and %v", got, err, "successor", want)
			}
		})
	}
}

func TestReplicaThatDiesAfterItsCommitIsAnUnknownOutcome(t *testing.T) {
	t.Parallel()
	url, pool := startAPI(t, func(step, _ string) {
		if step == "after" {
			panic(http.ErrAbortHandler)
		}
	})
	claimer, write := connectAPI(t, url)
	var names []string
	for i := range 100 { // 100 fences must fit within nginx's header limit
		names = append(names, fmt.Sprint("accounts/", i))
	}
	l := newLocker(t, testenv.NewRedis(t).Addr(), claimer, fencedlock.Options{})
	err := l.DoMany(t.Context(), names, nil, func(ctx context.Context, fs []fencedstore.Fence) error { return write(ctx, fs[0], "done", func() {}) })
	if got := storedValue(t, pool); !errors.Is(err, fencedstore.ErrUnknownOutcome) || got != "done" {
		t.Errorf("got stored value %q, %v; want %q and ErrUnknownOutcome", got, err, "done")
	}
}

func TestLateRefusalPassesNginx(t *testing.T) {
	t.Parallel()
	f := fencedstore.Fence{Resource: "r", ID: 1, Holder: "a"}
	for _, c := range []struct {
		version string
		size    int
		flush   bool
		want    error
	}{
		{"1.0", 16_000, false, fencedstore.ErrStale}, // HTTP/1.0 is nginx 1.22's default
		{"1.0", 1 << 20, false, fencedstore.ErrStale},
		{"1.0", 16_000, true, fencedstore.ErrStale},
		{"1.1", 1 << 20, false, fencedstore.ErrStale},
		{"1.1", 16_000, true, fencedstore.ErrUnknownOutcome},
		{"1.1", 2 << 20, false, fencedstore.ErrUnknownOutcome},
	} {
		service := httptest.NewServer(httpfence.Require(nil, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			_, _ = w.Write(make([]byte, c.size))
			if c.flush {
				_ = http.NewResponseController(w).Flush()
			}
			httpfence.WriteError(w, &fencedstore.StaleError{Fence: f, Newest: 2})
		})))
		t.Cleanup(service.Close)
		url := testenv.NewNginxWith(t, "proxy_http_version "+c.version+";", service.Listener.Addr().String())
		client, err := httpfence.NewClient(service.Client(), url)
		must(t, err)
		req, err := http.NewRequestWithContext(fencedstore.NewContext(t.Context(), f), http.MethodPost, url, nil)
		must(t, err)
		resp, err := client.Do(req)
		if err == nil {
			_, err = io.Copy(io.Discard, resp.Body)
			_ = resp.Body.Close()
		}
		if !errors.Is(err, c.want) {
			t.Errorf("HTTP/%s, %d bytes: got %v, want %v", c.version, c.size, err, c.want)
		}
	}
}

func TestDocumentedCurlSession(t *testing.T) {
	t.Parallel()
	url, _ := startAPI(t, func(string, string) {})
	page, err := os.ReadFile("../../docs/internals/formats.md")
	must(t, err)
	steps := regexp.MustCompile("(?m)^\\$ (curl .*)\n([^$`]+)").FindAllStringSubmatch(string(page), -1)
	if len(steps) < 4 {
		t.Fatalf("found %d commands", len(steps))
	}
	for _, step := range steps {
		cmd := exec.CommandContext(t.Context(), "sh", "-c", step[1])
		cmd.Env = append(os.Environ(), "API="+url, "no_proxy=*")
		out, err := cmd.Output()
		for want := range strings.Lines(step[2]) {
			if err != nil || !strings.Contains(string(out), strings.TrimSpace(want)+"\r\n") {
				t.Errorf("%s: %v: no %q in\n%s", step[1], err, want, out)
			}
		}
	}
}

func TestLargeSetsPassNginx(t *testing.T) {
	t.Parallel()
	url, pool := startAPI(t, func(string, string) {})
	claimer, write := connectAPI(t, url)
	var names []string
	for i := range 400 {
		names = append(names, fmt.Sprintf("%036d", i)) // as long as a UUID
	}
	l := newLocker(t, testenv.NewRedis(t).Addr(), claimer, fencedlock.Options{})
	for _, n := range []int{100, 300, 400} {
		value := fmt.Sprint("set", n)
		err := l.DoMany(t.Context(), names[:n], nil, func(ctx context.Context, fs []fencedstore.Fence) (err error) {
			if n == 400 { // 400 fences exceed nginx's header limit, so send only one
				ctx, err = remote.Only(ctx, fs[0].Resource)
			}
			return errors.Join(err, write(ctx, fs[0], value, func() {}))
		})
		if got := storedValue(t, pool); err != nil || got != value {
			t.Errorf("%d names: got stored value %q, %v; want %q and no error", n, got, err, value)
		}
	}
}
