package filestore

import (
	"os"
	"testing"

	"github.com/fenced-go/fenced/internal/testenv"
)

func TestCallerMayReuseTheDirectoryOfOpen(t *testing.T) {
	t.Parallel()
	var buf testenv.Buffer
	dir := t.TempDir()
	if err := os.WriteFile(dir+"/a", []byte("value"), 0o600); err != nil {
		t.Fatal(err)
	}
	s := open(t, buf.Lend(dir))
	buf.Overwrite()
	if got, err := s.ReadFile(t.Context(), "a"); err != nil || string(got) != "value" {
		t.Errorf("got %q, %v, want value", got, err)
	}
}
