package dialect

import (
	"database/sql/driver"
	"fmt"
	"io"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/fenced-go/fenced/fencedstore/internal/sqldriver"
)

// pgxRows are the rows of a batch, with the values that pgx's driver would give. That driver asks
// the server for text except for a few types, whereas a batch asks for binary wherever it can.
type pgxRows struct {
	*sqldriver.Description
	session  *pgxSession
	source   pgx.Rows
	decoders []decoder
	unread   bool // source stands on a row that Next has not returned
}

// newPgxRows takes over source, on which Next has been called once. If the table has changed
// since the driver described the columns, the rows know only their names.
func newPgxRows(s *pgxSession, source pgx.Rows, unread bool, columns *sqldriver.Description) driver.Rows {
	m, fields := s.pgx.TypeMap(), source.FieldDescriptions()
	r := &pgxRows{Description: columns, session: s, source: source, unread: unread, decoders: make([]decoder, len(fields))}
	known, names := columns.Columns(), make([]string, len(fields))
	same := len(fields) == len(known)
	for i, field := range fields {
		names[i], r.decoders[i] = field.Name, newDecoder(m, field.DataTypeOID, field.Format)
		same = same && field.Name == known[i] && field.DataTypeOID == typeOID(m, columns, i)
	}
	if !same {
		r.Description = sqldriver.UntypedColumns(names)
	}
	return r
}

// Next implements driver.Rows.
func (r *pgxRows) Next(dest []driver.Value) (err error) {
	if !r.unread && !r.source.Next() {
		return io.EOF // Close has the error
	}
	r.unread = false
	for i, raw := range r.source.RawValues() {
		if dest[i] = nil; raw == nil {
			continue
		}
		if dest[i], err = r.decoders[i](raw); err != nil {
			return fmt.Errorf("postgres: column %d: %w", i, err)
		}
	}
	return nil
}

// Close implements driver.Rows.
func (r *pgxRows) Close() error {
	r.source.Close()
	return r.session.classify(r.source.Err())
}

// typeOID reverses the driver's name of a column's type, which is the number for an unknown type.
func typeOID(m *pgtype.Map, columns *sqldriver.Description, i int) uint32 {
	name := columns.ColumnTypeDatabaseTypeName(i)
	if t, ok := m.TypeForName(strings.ToLower(name)); ok {
		return t.OID
	}
	oid, _ := strconv.ParseUint(name, 10, 32)
	return uint32(oid)
}

// canDecode reports whether a batch's values of all columns can be turned into the driver's.
func canDecode(m *pgtype.Map, columns *sqldriver.Description) bool {
	for i := range columns.Columns() {
		oid := typeOID(m, columns, i)
		if oid == 0 || m.FormatCodeForOID(oid) == pgtype.BinaryFormatCode && typedDecoders[oid] == nil && binaryToText[oid] == nil {
			return false
		}
	}
	return true
}

type decoder func(raw []byte) (driver.Value, error)

func newDecoder(m *pgtype.Map, oid uint32, format int16) decoder {
	if newTyped := typedDecoders[oid]; newTyped != nil {
		return newTyped(m, oid, format)
	}
	if toText := binaryToText[oid]; toText != nil && format == pgtype.BinaryFormatCode {
		return func(raw []byte) (driver.Value, error) { return toText(raw) }
	}
	return scanAs[string](m, oid, format)
}

// typedDecoders are for the types that the driver does not return as a string.
var typedDecoders = map[uint32]func(m *pgtype.Map, oid uint32, format int16) decoder{
	pgtype.BoolOID:  scanAs[bool],
	pgtype.ByteaOID: scanAs[[]byte], pgtype.JSONOID: scanAs[[]byte], pgtype.JSONBOID: scanAs[[]byte], pgtype.XMLOID: scanAs[[]byte],
	pgtype.Int2OID: scanAs[int64], pgtype.Int4OID: scanAs[int64], pgtype.Int8OID: scanAs[int64],
	pgtype.Float4OID: scanAs[float32], pgtype.Float8OID: scanAs[float64],
	pgtype.OIDOID: scanAs[pgtype.Uint32], pgtype.CIDOID: scanAs[pgtype.Uint32], pgtype.XIDOID: scanAs[pgtype.Uint32],
	pgtype.DateOID: scanAs[pgtype.Date], pgtype.TimestampOID: scanAs[pgtype.Timestamp], pgtype.TimestamptzOID: scanAs[pgtype.Timestamptz],
}

func scanAs[T any](m *pgtype.Map, oid uint32, format int16) decoder {
	var value T
	plan := m.PlanScan(oid, format, &value)
	return func(raw []byte) (driver.Value, error) {
		if err := plan.Scan(raw, &value); err != nil {
			return nil, err
		}
		return driver.DefaultParameterConverter.ConvertValue(value)
	}
}
