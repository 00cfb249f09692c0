package userinput_test

import (
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/fenced-go/fenced/internal/userinput"
)

func TestErrorOfPgxLosesItsQuotedAddress(t *testing.T) {
	t.Parallel()
	_, err := userinput.Postgres("postgres://127.0.0.1/shop?connect_timeout=soon", pgconn.ParseConfig)
	if err == nil || !strings.Contains(err.Error(), "connect_timeout") || strings.Contains(err.Error(), "shop") {
		t.Errorf("got %v, want an error that names connect_timeout, without the address", err)
	}
}
