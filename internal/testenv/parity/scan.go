package parity

import (
	"context"
	"database/sql"
	"encoding/json"
	"fmt"
	"reflect"
	"testing"
	"time"
	"uuid"
)

// Querier is a *sql.DB or a *sql.Tx.
type Querier interface {
	QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error)
}

// recorder is an sql.Scanner that keeps all that it was given.
type recorder []string

// Scan implements sql.Scanner.
func (r *recorder) Scan(value any) error {
	*r = append(*r, fmt.Sprintf("%T %v", value, value))
	return nil
}

type (
	label  string
	labels []label
	moment time.Time
	pair   struct {
		X     int
		Label string
	}
)

// Destinations has a pointer to each type that every driver is asked to scan into.
var Destinations = []any{
	new(any), new(bool), new(int), new(int8), new(int32), new(int64), new(uint64), new(float32), new(float64),
	new(string), new(label), new([]byte), new(json.RawMessage), new(time.Time), new(moment), new(time.Duration),
	new(*string), new(*int64), new(*time.Time), new(*[]byte),
	new(sql.NullString), new(sql.NullInt64), new(sql.NullTime), new(sql.Null[[]string]), new(recorder), new(*recorder),
	new([]string), new(*[]string), new([]*string), new([][]string), new([2]string), new(labels), new([]any),
	new([]bool), new([]int32), new([]int64), new([][]int), new([]float32), new([]float64), new([]time.Time), new([][]byte),
	new([]sql.NullString), new([]recorder), new([16]byte), new([][16]byte),
	new(map[string]any), new(map[string]string), new([]map[string]any), new(pair), new(*pair), new([]pair),
	new(uuid.UUID), new(*uuid.UUID), new([]uuid.UUID),
}

// Cell identifies one scan by its zero-based row number and its destination type.
type Cell struct {
	Row  int
	Into reflect.Type
}

// Scans has the values of the scans that succeeded.
type Scans map[Cell]any

// ScanAll runs a single-column query, and scans every row into each of the types that destinations
// point to. It reuses one variable per type for all rows, as a caller's loop would. After a scan
// into a type fails, that type is skipped for the remaining rows.
func ScanAll(ctx context.Context, tb testing.TB, q Querier, destinations []any, query string, args ...any) Scans {
	tb.Helper()
	rows, err := q.QueryContext(ctx, query, args...)
	if err != nil {
		tb.Fatalf("%s: %v", query, err)
	}
	defer func() { _ = rows.Close() }()
	variables := map[reflect.Type]reflect.Value{}
	for _, dest := range destinations {
		into := reflect.TypeOf(dest).Elem()
		variables[into] = reflect.New(into)
	}
	scans := Scans{}
	for row := 0; rows.Next(); row++ {
		for into, variable := range variables {
			if rows.Scan(variable.Interface()) != nil {
				delete(variables, into)
				continue
			}
			scans[Cell{row, into}] = variable.Elem().Interface()
		}
	}
	if err := rows.Err(); err != nil || len(scans) == 0 {
		tb.Fatalf("%s: %d scans succeeded: %v", query, len(scans), err)
	}
	return scans
}

// Want fails the test unless s and want have the same cells with equal values.
func (s Scans) Want(tb testing.TB, what string, want Scans) {
	tb.Helper()
	for cell, wanted := range want {
		got, ok := s[cell]
		switch {
		case !ok:
			tb.Errorf("%s, row %d into %v: an error, want %#v", what, cell.Row, cell.Into, wanted)
		case !reflect.DeepEqual(got, wanted):
			tb.Errorf("%s, row %d into %v: %#v, want %#v", what, cell.Row, cell.Into, got, wanted)
		}
	}
	for cell, got := range s {
		if _, ok := want[cell]; !ok {
			tb.Errorf("%s, row %d into %v: %#v, want an error", what, cell.Row, cell.Into, got)
		}
	}
}
