package routers_test

import (
	"errors"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"

	"github.com/klauspost/compress/gzhttp"
	"github.com/labstack/echo/v5"
	echomiddleware "github.com/labstack/echo/v5/middleware"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/httpfence"
)

func newCommittingEcho(handler echo.HandlerFunc, commits *atomic.Int32) http.Handler {
	router := echo.New()
	router.Logger = slog.New(slog.DiscardHandler)
	router.Use(echomiddleware.Recover(), func(next echo.HandlerFunc) echo.HandlerFunc {
		return func(c *echo.Context) error {
			if err := next(c); err != nil {
				return err
			}
			err := commit(c.Request())
			if err == nil {
				commits.Add(1)
			}
			httpfence.WriteError(c.Response(), err)
			return nil
		}
	})
	router.POST("/", handler)
	return router
}

func TestBodyAfterStatus204DoesNotPreventTheCommit(t *testing.T) {
	handlers := map[string]echo.HandlerFunc{
		"returns the error": func(c *echo.Context) error { return c.JSON(http.StatusNoContent, nil) },
		"panics": func(c *echo.Context) error {
			if err := c.JSON(http.StatusNoContent, nil); err != nil {
				panic(err)
			}
			return nil
		},
	}
	for outer, wrap := range map[string]func(http.Handler) http.Handler{
		"nothing":        func(h http.Handler) http.Handler { return h },
		"TimeoutHandler": func(h http.Handler) http.Handler { return http.TimeoutHandler(h, time.Minute, "") },
		"gzhttp":         func(h http.Handler) http.Handler { return gzhttp.GzipHandler(h) },
	} {
		for name, handler := range handlers {
			t.Run(outer+", "+name, func(t *testing.T) {
				var commits atomic.Int32
				server := httptest.NewServer(wrap(require(newCommittingEcho(handler, &commits))))
				defer server.Close()
				client, err := httpfence.NewClient(server.Client(), server.URL)
				must(t, err)
				ctx := fencedstore.NewContext(t.Context(), fence)

				status, err := send(ctx, client, http.MethodPost, server.URL)
				if status != http.StatusNoContent || commits.Load() != 1 {
					t.Errorf("got %d, %v after %d commits, want 204 after one", status, err, commits.Load())
				}
				status, err = send(ctx, client, http.MethodPost, server.URL+"?refuse=true")
				if !errors.Is(err, fencedstore.ErrStale) {
					t.Errorf("a refused commit: got %d, %v, want ErrStale", status, err)
				}
			})
		}
	}
}
