// Package routers_test runs httpfence behind the common routers.
package routers_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"

	"github.com/gin-gonic/gin"
	"github.com/go-chi/chi/v5"
	chimiddleware "github.com/go-chi/chi/v5/middleware"
	"github.com/labstack/echo/v5"
	echomiddleware "github.com/labstack/echo/v5/middleware"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/httpfence"
)

var fence = fencedstore.Fence{Resource: "r", ID: 5, Holder: "h"}

func require(next http.Handler) http.Handler { return httpfence.Require(nil, next) }

func report(r *http.Request) []string {
	size, _ := strconv.Atoi(r.URL.Query().Get("size"))
	return []string{strings.Repeat("a", size)}
}

func commit(r *http.Request) error {
	if r.URL.Query().Get("refuse") == "true" {
		return &fencedstore.StaleError{Fence: fence, Newest: 6}
	}
	return nil
}

func plainHandler(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(report(r))
	httpfence.WriteError(w, commit(r))
}

func newChi(middleware ...func(http.Handler) http.Handler) http.Handler {
	router := chi.NewRouter()
	router.Use(middleware...)
	router.Post("/", plainHandler)
	return router
}

func ginHandler(c *gin.Context) {
	c.JSON(http.StatusOK, report(c.Request))
	httpfence.WriteError(c.Writer, commit(c.Request))
}

func newGin(h gin.HandlerFunc) http.Handler {
	router := gin.New()
	router.Use(gin.RecoveryWithWriter(io.Discard))
	router.POST("/", h)
	return router
}

func newEcho(middleware ...echo.MiddlewareFunc) http.Handler {
	router := echo.New()
	router.Logger = slog.New(slog.DiscardHandler)
	router.HTTPErrorHandler = func(c *echo.Context, err error) { httpfence.WriteError(c.Response(), err) }
	router.Use(middleware...)
	router.POST("/", func(c *echo.Context) error {
		return errors.Join(c.JSON(http.StatusOK, report(c.Request())), commit(c.Request()))
	})
	return router
}

func decode(t *testing.T, client *http.Client, url string) (got []string, _ error) {
	t.Helper()
	req, err := http.NewRequestWithContext(fencedstore.NewContext(t.Context(), fence), http.MethodPost, url, nil)
	if err != nil {
		t.Fatal(err)
	}
	resp, err := client.Do(req)
	if err != nil {
		return nil, err
	}
	defer func() { _ = resp.Body.Close() }()
	err = json.NewDecoder(resp.Body).Decode(&got)
	return got, err
}

func TestRefusalAfterAResponseReachesTheDecoder(t *testing.T) {
	gin.SetMode(gin.ReleaseMode)
	for name, h := range map[string]http.Handler{
		"chi":                      newChi(chimiddleware.Recoverer, require),
		"chi, compression outside": newChi(chimiddleware.Recoverer, chimiddleware.Compress(1), require),
		"chi, compression inside":  newChi(require, chimiddleware.Recoverer, chimiddleware.Compress(1)),
		"around gin":               require(newGin(ginHandler)),
		"in gin":                   newGin(gin.WrapH(require(http.HandlerFunc(plainHandler)))),
		"around echo":              require(newEcho(echomiddleware.Recover())),
		"around echo, compression": require(newEcho(echomiddleware.Recover(), echomiddleware.Gzip())),
		"in echo":                  newEcho(echomiddleware.Recover(), echo.WrapMiddleware(require)),
	} {
		for _, http2 := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s, HTTP2 %v", name, http2), func(t *testing.T) {
				server := httptest.NewUnstartedServer(h)
				server.EnableHTTP2 = http2
				server.StartTLS()
				defer server.Close()
				client, err := httpfence.NewClient(server.Client(), server.URL)
				if err != nil {
					t.Fatal(err)
				}
				for _, size := range []int{10, 20_000, 500_000, 1 << 20} {
					url := fmt.Sprintf("%s?size=%d", server.URL, size)
					if got, err := decode(t, client, url); err != nil || len(got) != 1 || len(got[0]) != size {
						t.Errorf("%d bytes: got %.20q, %v; want 1 value of that size and no error", size, got, err)
					}
					_, err := decode(t, client, url+"&refuse=true")
					if !errors.Is(err, fencedstore.ErrStale) && !errors.Is(err, fencedstore.ErrUnknownOutcome) {
						t.Errorf("%d bytes, refused: got %v, want the refusal or an unknown outcome", size, err)
					}
				}
			})
		}
	}
}
