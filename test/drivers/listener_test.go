package drivers_test

import (
	"testing"
	"time"

	"github.com/uptrace/bun"
	"github.com/uptrace/bun/dialect/pgdialect"
	bunpg "github.com/uptrace/bun/driver/pgdriver"

	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/internal/testenv/wrappertest"
)

func TestListenerOfBunWorksOnAWrappedHandle(t *testing.T) {
	t.Parallel()
	defer func() {
		if p := recover(); p != nil { // NewListener asserts the type of the driver
			t.Errorf("got a panic: %v", p)
		}
	}()
	w := wrappertest.Open(t, pgdriver, database(t), false)
	db := bun.NewDB(w.DB, pgdialect.New())
	listener := bunpg.NewListener(db)
	defer func() { _ = listener.Close() }()
	ctx := w.Hold(t.Context(), "r", 1)
	check(t, listener.Listen(ctx, "paid"))
	// Listen may return before the server has subscribed, so repeat the NOTIFY.
	testenv.Eventually(t, 20*time.Second, "a notification arrives", func() bool {
		check(t, bunpg.Notify(ctx, db, "paid", "7"))
		_, payload, err := listener.ReceiveTimeout(ctx, time.Second)
		return err == nil && payload == "7"
	})
}
