package embedded_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/fenced-go/fenced/internal/embedded"
)

func TestMarkerIsFoundWithAnyLineEnds(t *testing.T) {
	t.Parallel()
	for _, text := range []string{"a\n-- up\nb\n", "a\r\n-- up\r\nb\r\n", "a\n-- up\r\nb\n"} {
		files := fstest.MapFS{"1.sql": {Data: []byte(text)}}
		before, after := embedded.Cut("1.sql", embedded.Read(files, "1.sql"), "-- up\n")
		if before != "a\n" || after != "b\n" {
			t.Errorf("%q: got %q and %q, want the lines a and b with LF", text, before, after)
		}
	}
}

func TestMissingMarkerPanics(t *testing.T) {
	t.Parallel()
	defer func() {
		const want = `1.sql lacks "-- up\n"`
		if got := fmt.Sprint(recover()); !strings.Contains(got, want) {
			t.Errorf("got the panic %s, want one with %s", got, want)
		}
	}()
	embedded.Cut("1.sql", "-- up \nb\n", "-- up\n")
}
