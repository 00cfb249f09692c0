package routers_test

import (
	"database/sql"
	"errors"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/gin-gonic/gin"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/httpfence"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/internal/testenv/wrappertest"
)

func TestMain(m *testing.M) { testenv.Main(m) }

// addCloseRoute adds the handler that docs/apis.md shows.
func addCloseRoute(router *gin.Engine, db *sql.DB) {
	router.POST("/close/:month", func(c *gin.Context) {
		ctx := c.Request.Context() // carries the fence, which c does not
		_, err := db.ExecContext(ctx, "INSERT INTO closed_month VALUES ($1) ON CONFLICT DO NOTHING", c.Param("month"))
		if err != nil && !httpfence.WriteError(c.Writer, err) {
			http.Error(c.Writer, "cannot close the month", http.StatusInternalServerError)
		}
	})
}

func TestGinHandlerGuardsItsQuery(t *testing.T) {
	ctx := t.Context()
	db, err := postgres.OpenSQL("pgx", wrappertest.Database(t), nil)
	must(t, err)
	defer func() { _ = db.Close() }()
	store, err := postgres.NewSQL(db, nil)
	must(t, err)
	_, err = db.ExecContext(ctx, "CREATE TABLE closed_month (name text PRIMARY KEY)")
	must(t, err)

	gin.SetMode(gin.ReleaseMode)
	router := gin.New()
	addCloseRoute(router, db)
	server := httptest.NewServer(mount(router, http.NotFoundHandler()))
	defer server.Close()
	client, err := httpfence.NewClient(server.Client(), server.URL)
	must(t, err)

	stale := fencedstore.Fence{Resource: "billing/may", ID: 1, Holder: fencedstore.NewHolder()}
	current := fencedstore.Fence{Resource: stale.Resource, ID: 2, Holder: fencedstore.NewHolder()}
	must(t, store.Claim(ctx, current))
	for _, c := range []struct {
		fence fencedstore.Fence
		err   error
		rows  int
	}{{stale, fencedstore.ErrStale, 0}, {current, nil, 1}, {current, nil, 1}} {
		_, err := send(fencedstore.NewContext(ctx, c.fence), client, http.MethodPost, server.URL+"/close/may")
		var rows int
		must(t, db.QueryRowContext(ctx, "SELECT count(*) FROM closed_month").Scan(&rows))
		if !errors.Is(err, c.err) || rows != c.rows {
			t.Errorf("%v: got %v and %d rows, want %v and %d", c.fence, err, rows, c.err, c.rows)
		}
	}
}
