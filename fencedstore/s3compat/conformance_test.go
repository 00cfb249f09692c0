package s3compat_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/s3test"
	"github.com/fenced-go/fenced/fencedstore/storetest"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/internal/testenv/reusetest"
)

// values adapts a Store to fencedstore.Store. That interface's Read takes no resource, but Get
// needs one, so values remembers which resource last wrote each key.
type values struct {
	*s3compat.Store
	owner *sync.Map // key to resource
	p     *s3test.Proxy
	opts  s3compat.Options
	lossy bool
}

func (v *values) Claim(ctx context.Context, f fencedstore.Fence) error {
	ctx, healed := v.lose(ctx)
	defer healed()
	return v.Store.Claim(ctx, f)
}

func (v *values) Write(ctx context.Context, f fencedstore.Fence, key string, value []byte) error {
	ctx, healed := v.lose(ctx)
	defer healed()
	if fencedstore.ValidateResource(f.Resource) == nil {
		// Record the owner first, because a concurrent Read may see the value before Write returns.
		v.owner.LoadOrStore(strings.Clone(key), strings.Clone(f.Resource))
	}
	var err error
	if value == nil {
		err = v.Delete(ctx, f, key)
	} else {
		err = v.Put(ctx, f, key, bytes.NewReader(value), nil)
	}
	if err == nil {
		v.owner.Store(strings.Clone(key), strings.Clone(f.Resource))
	}
	return err
}

func (v *values) Read(ctx context.Context, key string) ([]byte, error) {
	owner, ok := v.owner.Load(key)
	if !ok {
		owner = s3test.Resource
	}
	o, err := v.Get(ctx, owner.(string), key, nil) //nolint:errcheck,forcetypeassert // only strings are stored
	if err != nil {
		return nil, err
	}
	defer func() { _ = o.Body.Close() }()
	return io.ReadAll(o.Body)
}

// lose simulates an outage if v.lossy is set. The next commit is applied, but its reply is lost.
// Later requests fail until the returned function is called.
func (v *values) lose(ctx context.Context) (context.Context, func()) {
	if !v.lossy {
		return ctx, func() {}
	}
	v.lossy = false
	deaf := false
	v.p.Set(func(r *s3test.Request) s3test.Fault {
		if deaf {
			return s3test.SayReset
		}
		if s3test.Conditional(r) {
			deaf = true
			return s3test.DoReset
		}
		return s3test.Pass
	})
	return ctx, func() { v.p.Set(nil) }
}

func (v *values) at(tb testing.TB, srv s3test.Server) *values {
	tb.Helper()
	return &values{Store: s3test.Open(tb, srv, &v.opts), owner: v.owner, opts: v.opts}
}

func behindProxy(tb testing.TB, s fencedstore.Store, srv s3test.Server) (*values, *s3test.Proxy) {
	tb.Helper()
	p := s3test.NewProxy(tb, srv.URL)
	return s.(*values).at(tb, srv.Via(p.URL)), p //nolint:errcheck,forcetypeassert // New made it
}

type hooks struct{ srv s3test.Server }

func (h hooks) readOnly(tb testing.TB, s fencedstore.Store) (fencedstore.Store, func()) {
	tb.Helper()
	v, p := behindProxy(tb, s, h.srv)
	p.Set(func(r *s3test.Request) s3test.Fault {
		if r.Method == http.MethodGet || r.Method == http.MethodHead {
			return s3test.Pass
		}
		return s3test.SayDenied
	})
	return v, func() {}
}

// interrupt returns a store that loses the reply to its first commit. It calls meanwhile() before
// that store's next request reaches the server.
func (h hooks) interrupt(tb testing.TB, s fencedstore.Store, meanwhile func()) fencedstore.Store {
	tb.Helper()
	v, p := behindProxy(tb, s, h.srv)
	var committed, overtaken bool
	p.Set(func(r *s3test.Request) s3test.Fault {
		switch {
		case !committed && s3test.Conditional(r):
			committed = true
			return s3test.DoReset
		case committed && !overtaken:
			overtaken = true
			return s3test.Hold
		}
		return s3test.Pass
	})
	p.After(meanwhile)
	return v
}

// checkConditions returns the error of Open. If unsafe is set, the server ignores If-Match and
// If-None-Match.
func (h hooks) checkConditions(tb testing.TB, unsafe bool) error {
	tb.Helper()
	if unsafe {
		h.srv = s3test.NewFake(tb) // a real server would reject requests that lack signed headers
		p := s3test.NewProxy(tb, h.srv.URL)
		s3test.Always(s3test.Strip)(p)
		h.srv = h.srv.Via(p.URL)
	}
	_, err := s3compat.Open(tb.Context(), h.srv.Client(), h.srv.Bucket, &s3compat.Options{Prefix: s3test.FreshPrefix()})
	if unsafe && !errors.Is(err, s3compat.ErrConditionsIgnored) {
		tb.Errorf("got %v, want ErrConditionsIgnored", err)
	}
	return err
}

// harness returns a storetest.Harness for servers, which are gateways to the same bucket.
func harness(opts s3compat.Options, servers ...s3test.Server) storetest.Harness {
	return storetest.Harness{
		Reports: true,
		New: func(tb testing.TB) fencedstore.Store {
			tb.Helper()
			mine := opts
			mine.Prefix = s3test.FreshPrefix()
			return (&values{owner: new(sync.Map), opts: mine}).at(tb, servers[0])
		},
		Reopen: func(tb testing.TB, s fencedstore.Store) fencedstore.Store {
			tb.Helper()
			v := s.(*values) //nolint:errcheck,forcetypeassert // New made it
			return v.at(tb, servers[len(servers)-1])
		},
		LoseReply: func(tb testing.TB, s fencedstore.Store) fencedstore.Store {
			tb.Helper()
			v := s.(*values) //nolint:errcheck,forcetypeassert // New made it
			short := v.opts
			short.SettleTimeout = 300 * time.Millisecond
			p := s3test.NewProxy(tb, servers[0].URL)
			return &values{Store: s3test.Open(tb, servers[0].Via(p.URL), &short), owner: v.owner, p: p, opts: v.opts, lossy: true}
		},
		NilContext: true,
		ReadOnly:   hooks{servers[0]}.readOnly,
		Interrupt:  hooks{servers[0]}.interrupt,
		Check:      hooks{servers[0]}.checkConditions,
		Skip: map[string]string{
			"forgotten-holders-stay-refused": "there is no Forget: the register with the mark also holds the resource's keys",
		},
	}
}

func TestConformanceOnAFakeWithEveryValueAsAnObject(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	h := harness(s3compat.Options{InlineLimit: -1}, s3test.NewFake(t))
	storetest.Run(t, h)
	reusetest.Run(t, h)
}

// If the server has two gateways, each test case opens its second Store through the second gateway.
func TestConformanceOnARealServer(t *testing.T) {
	t.Parallel()
	one, two := s3test.NewGateways(t)
	h := harness(s3compat.Options{}, one, two)
	storetest.Run(t, h)
	reusetest.Run(t, h)
}
