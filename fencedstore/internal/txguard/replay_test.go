package txguard

import (
	"database/sql"
	"math/big"
	"reflect"
	"sync"
	"testing"
	"time"

	"github.com/fenced-go/fenced/internal/testenv"
)

func TestCopyForReplayKeepsTypesAndValues(t *testing.T) {
	t.Parallel()
	type pointer *string
	argsWith := func(s string) []any {
		cycle := []any{nil}
		cycle[0] = cycle
		return []any{
			nil,
			(*string)(nil),
			[]byte(nil),
			[]byte{},
			7,
			new(time.Unix(7, 0)),
			big.NewInt(7),
			cycle,
			pointer(&s),
			[1]string{s},
			map[string]any{s: &sql.NullString{String: s}, "null": nil},
		}
	}
	var buf testenv.Buffer
	got := copyForReplay("", argsWith(buf.Lend("a"))).Args
	buf.Overwrite()
	for i, want := range argsWith("a") {
		if !reflect.DeepEqual(got[i], want) {
			t.Errorf("argument %d: got a changed %T, want the original %T", i, got[i], want)
		}
	}
}

func TestCopyForReplayCopiesNoMutex(t *testing.T) {
	t.Parallel()
	arg := &struct{ sync.Mutex }{}
	if got := copyForReplay("", []any{arg}).Args[0]; got != arg {
		t.Errorf("got the pointer %p, want %p", got, arg)
	}
}
