package sqldriver_test

import (
	"database/sql/driver"
	"errors"
	"io"
	"slices"
	"testing"

	"github.com/fenced-go/fenced/fencedstore/internal/sqldriver"
	"github.com/fenced-go/fenced/internal/testenv"
)

type numberRows struct{ width, left int }

func (r *numberRows) Columns() []string { return make([]string, r.width) }

func (*numberRows) Close() error { return nil }

func (r *numberRows) Next(dest []driver.Value) error {
	if r.left == 0 {
		return io.EOF
	}
	r.left--
	for i := range dest {
		dest[i] = int64(r.left*r.width + i)
	}
	return nil
}

func readAhead(t *testing.T, source numberRows, limit int) *sqldriver.Rows {
	t.Helper()
	rows := sqldriver.NewRows(&source, func(err error) error { return err })
	if _, err := rows.ReadAhead(limit); err != nil {
		t.Fatal(err)
	}
	return rows
}

func TestBufferedRowsAreThoseOfTheDriver(t *testing.T) {
	t.Parallel()
	for _, width := range []int{0, 1, 7} {
		for _, limit := range []int{0, 1, 1000, 100_000, 1 << 30} {
			bare := numberRows{width: width, left: 20_000}
			rows := readAhead(t, bare, limit)
			got := make([]driver.Value, width)
			want := make([]driver.Value, width)
			for wantErr := error(nil); wantErr == nil; {
				wantErr = bare.Next(want)
				if err := rows.Next(got); !errors.Is(err, wantErr) || !slices.Equal(got, want) {
					t.Fatalf("width %d, limit %d: got %v, %v, want %v, %v", width, limit, got, err, want, wantErr)
				}
			}
		}
	}
}

// The buffer's size limit assumes 24 bytes for a row with one int64. The real cost must stay close
// to that.
func TestBufferOfIDsAllocatesAboutWhatTheLimitCounts(t *testing.T) {
	for _, count := range []int{100_000, 1_000_000} {
		allocated := testenv.Allocated(func() { readAhead(t, numberRows{width: 1, left: count}, 1<<30) })
		if perRow := int(allocated) / count; perRow > 40 {
			t.Errorf("%d rows: got %d bytes for each, want at most 40", count, perRow)
		}
	}
}
