package routers_test

import (
	"errors"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/gin-gonic/gin"
	"github.com/go-chi/chi/v5"
	chimiddleware "github.com/go-chi/chi/v5/middleware"
	"github.com/labstack/echo/v5"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/httpfence"
)

func TestFailedCommitAfterStatus201IsNoSuccess(t *testing.T) {
	fail := func(w http.ResponseWriter) { http.Error(w, "cannot commit", http.StatusInternalServerError) }
	inChi := func(middleware ...func(http.Handler) http.Handler) http.Handler {
		router := chi.NewRouter()
		router.Use(middleware...)
		router.Post("/", func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", "application/json")
			w.WriteHeader(http.StatusCreated)
			_, _ = io.WriteString(w, "{}")
			fail(w)
		})
		return router
	}
	recordsStatus := func(next http.Handler) http.Handler { // as chi's Logger does
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			next.ServeHTTP(chimiddleware.NewWrapResponseWriter(w, r.ProtoMajor), r)
		})
	}
	noSniff := chimiddleware.SetHeader("X-Content-Type-Options", "nosniff")
	inEcho := echo.New()
	inEcho.Logger = slog.New(slog.DiscardHandler)
	inEcho.POST("/", func(c *echo.Context) error {
		err := c.JSON(http.StatusCreated, "created")
		fail(c.Response())
		return err
	})
	gin.SetMode(gin.ReleaseMode)
	for name, h := range map[string]http.Handler{
		"chi":                     inChi(recordsStatus, require),
		"chi, logger inside":      inChi(require, recordsStatus),
		"chi, security headers":   inChi(noSniff, require, recordsStatus),
		"chi, compression inside": inChi(require, chimiddleware.Compress(1)),
		"around echo":             require(inEcho),
		"around gin": require(newGin(func(c *gin.Context) {
			c.JSON(http.StatusCreated, "created")
			fail(c.Writer)
		})),
	} {
		t.Run(name, func(t *testing.T) {
			server := httptest.NewServer(h)
			defer server.Close()
			client, err := httpfence.NewClient(server.Client(), server.URL)
			must(t, err)
			status, err := send(fencedstore.NewContext(t.Context(), fence), client, http.MethodPost, server.URL)
			if !errors.Is(err, fencedstore.ErrUnknownOutcome) {
				t.Errorf("got %d, %v; want an unknown outcome", status, err)
			}
		})
	}
}
