package routers_test

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/gin-gonic/gin"
	"github.com/labstack/echo/v5"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/httpfence"
	"github.com/fenced-go/fenced/fencedstore/memstore"
)

// mount puts httpfence in front of a gin or echo router, as docs/apis.md shows.
func mount(router, claims http.Handler) http.Handler {
	month := func(r *http.Request) string { return "billing/" + r.PathValue("month") }
	mux := http.NewServeMux()
	mux.Handle("GET /", router) // reads and health checks
	mux.Handle("POST /fence/claim", claims)
	mux.Handle("POST /close/{month}", httpfence.Require(month, router))
	return mux
}

// closeMonth is the fenced write that the POST handlers call.
type closeMonth func(ctx context.Context, month string) error

func ginLedger(write closeMonth) http.Handler {
	gin.SetMode(gin.ReleaseMode)
	router := gin.New()
	router.GET("/healthz", func(c *gin.Context) { c.Status(http.StatusOK) })
	handler := func(c *gin.Context) { httpfence.WriteError(c.Writer, write(c.Request.Context(), c.Param("month"))) }
	router.POST("/close/:month", handler)
	router.POST("/unlisted/:month", handler)
	return router
}

func echoLedger(write closeMonth) http.Handler {
	router := echo.New()
	router.HTTPErrorHandler = func(c *echo.Context, err error) { httpfence.WriteError(c.Response(), err) }
	router.GET("/healthz", func(c *echo.Context) error { return c.NoContent(http.StatusOK) })
	handler := func(c *echo.Context) error { return write(c.Request().Context(), c.Param("month")) }
	router.POST("/close/:month", handler)
	router.POST("/unlisted/:month", handler)
	return router
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func send(ctx context.Context, client *http.Client, method, url string) (status int, _ error) {
	req, err := http.NewRequestWithContext(ctx, method, url, nil)
	if err != nil {
		return 0, err
	}
	resp, err := client.Do(req)
	if err != nil {
		return 0, err
	}
	return resp.StatusCode, resp.Body.Close()
}

func TestOnlyWritesOfARouterNeedAFence(t *testing.T) {
	for name, newRouter := range map[string]func(closeMonth) http.Handler{"gin": ginLedger, "echo": echoLedger} {
		t.Run(name, func(t *testing.T) {
			ctx, store := t.Context(), memstore.New()
			claims, err := httpfence.NewClaimHandler([]fencedstore.Claimer{store}, nil, func(*http.Request, string) error { return nil })
			must(t, err)
			server := httptest.NewServer(mount(newRouter(func(ctx context.Context, month string) error {
				f, _ := fencedstore.FromContext(ctx)
				return store.Write(ctx, f, month, []byte("closed"))
			}), claims))
			defer server.Close()

			for _, c := range []struct {
				method, path string
				want         int
			}{
				{http.MethodGet, "/healthz", http.StatusOK},
				{http.MethodPost, "/close/2026-12", http.StatusPreconditionRequired},
				{http.MethodPost, "/unlisted/2026-12", http.StatusMethodNotAllowed},
			} {
				if got, err := send(ctx, server.Client(), c.method, server.URL+c.path); got != c.want {
					t.Errorf("%s %s without a fence: got %d, %v, want %d", c.method, c.path, got, err, c.want)
				}
			}

			client, err := httpfence.NewClient(server.Client(), server.URL)
			must(t, err)
			claimer, err := httpfence.NewClaimer(client, server.URL+"/fence/claim", nil)
			must(t, err)
			must(t, claimer.Check(ctx))
			older := fencedstore.Fence{Resource: "billing/2026-12", ID: 1, Holder: fencedstore.NewHolder()}
			newer := fencedstore.Fence{Resource: older.Resource, ID: 2, Holder: fencedstore.NewHolder()}
			must(t, errors.Join(claimer.Claim(ctx, older), claimer.Claim(ctx, newer)))
			url := server.URL + "/close/2026-12"
			if got, err := send(fencedstore.NewContext(ctx, newer), client, http.MethodPost, url); got != http.StatusOK {
				t.Errorf("the holder: got %d, %v, want 200", got, err)
			}
			if _, err := send(fencedstore.NewContext(ctx, older), client, http.MethodPost, url); !errors.Is(err, fencedstore.ErrStale) {
				t.Errorf("the older holder: got %v, want ErrStale", err)
			}
		})
	}
}
