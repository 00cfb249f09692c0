package routers_test

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/gin-gonic/gin"
	chimiddleware "github.com/go-chi/chi/v5/middleware"
	"github.com/labstack/echo/v5"
	echomiddleware "github.com/labstack/echo/v5/middleware"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/httpfence"
)

// failingRouters returns services that answer the error or the panic of work in their usual way.
func failingRouters(work func(context.Context) error) map[string]http.Handler {
	plain := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		http.Error(w, work(r.Context()).Error(), http.StatusInternalServerError)
	})
	inEcho := func(middleware ...echo.MiddlewareFunc) http.Handler {
		router := echo.New()
		router.Logger = slog.New(slog.DiscardHandler)
		router.Use(middleware...)
		router.POST("/", func(c *echo.Context) error { return work(c.Request().Context()) })
		return router
	}
	gin.SetMode(gin.ReleaseMode)
	return map[string]http.Handler{
		"chi":    chimiddleware.Recoverer(require(plain)),
		"in gin": newGin(gin.WrapH(require(plain))),
		"around gin": require(newGin(func(c *gin.Context) {
			_ = c.AbortWithError(http.StatusInternalServerError, work(c.Request.Context()))
		})),
		"around echo": require(inEcho(echomiddleware.Recover())),
		"in echo":     inEcho(echomiddleware.Recover(), echo.WrapMiddleware(require)),
	}
}

func TestOneBadItemDoesNotSpendTheCallersFence(t *testing.T) {
	for failure, c := range map[string]struct {
		work       func(context.Context) error
		keepsFence bool
	}{
		"an error": {work: func(context.Context) error { return errors.New("bad item") }, keepsFence: true},
		"a panic":  {work: func(context.Context) error { panic("bad item") }, keepsFence: true},
		"a lost write": {work: func(ctx context.Context) error {
			return fencedstore.ReportWrite(ctx, &fencedstore.UnknownOutcomeError{Op: "write", Fence: fence})
		}},
	} {
		for router, h := range failingRouters(c.work) {
			t.Run(failure+" "+router, func(t *testing.T) {
				server := httptest.NewServer(h)
				defer server.Close()
				client, err := httpfence.NewClient(server.Client(), server.URL)
				must(t, err)
				ctx := fencedstore.NewContext(t.Context(), fence)
				if _, err := send(ctx, client, http.MethodPost, server.URL); !errors.Is(err, fencedstore.ErrUnknownOutcome) {
					t.Errorf("got %v, want an unknown outcome", err)
				}
				if err := fencedstore.CheckSpent(ctx, fence); (err == nil) != c.keepsFence {
					t.Errorf("got %v for the next call, want the fence to be usable: %t", err, c.keepsFence)
				}
			})
		}
	}
}
