package main

import (
	"strings"
	"testing"

	"github.com/fenced-go/fenced/internal/testenv"
)

func TestMain(m *testing.M) { testenv.Main(m) }

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestProgramPaysOnceWithAndWithoutKeys(t *testing.T) {
	t.Parallel()
	server := testenv.SharedPostgres(t)
	c := config{
		redisURL:    "redis://" + testenv.NewRedis(t).Addr(),
		postgresURL: server.DirectURL(server.NewDatabase(t)),
	}
	for _, hasKeys := range []bool{true, false} {
		c.hasKeys = hasKeys
		var out strings.Builder
		must(t, run(t.Context(), &out, c))
		if want := ": 1 payment, balance 70\n"; !strings.HasSuffix(out.String(), want) {
			t.Errorf("with -keys=%v: got %q, want it to end with %q", hasKeys, out.String(), want)
		}
	}
}
