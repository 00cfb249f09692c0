package memstore_test

import (
	"errors"
	"slices"
	"testing"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/memstore"
	"github.com/fenced-go/fenced/internal/testenv"
)

func TestCallerMayReuseKeysInsideATransaction(t *testing.T) {
	t.Parallel()
	s := memstore.New()
	f := fencedstore.Fence{Resource: "r", ID: 1, Holder: "h"}
	if err := errors.Join(s.Claim(t.Context(), f), s.Write(t.Context(), f, "from", []byte("value"))); err != nil {
		t.Fatal(err)
	}
	err := s.InTx(t.Context(), f, func(tx *memstore.Tx) error {
		var buf testenv.Buffer
		defer buf.Overwrite()
		value, err := tx.Read(buf.Lend("from"))
		if err != nil {
			return err
		}
		return tx.Write(buf.Lend("to"), value)
	})
	want := []string{"from", "to"}
	if got := s.Keys(""); err != nil || !slices.Equal(got, want) {
		t.Errorf("got the keys %q, %v, want %q", got, err, want)
	}
}
