package sqldriver

import (
	"database/sql/driver"
	"reflect"
	"slices"
	"strings"
)

// columnInfo is a copy of a result set's column metadata, which stays valid after the driver's rows
// are closed. It implements the RowsColumnType interfaces of package driver.
type columnInfo struct {
	names []string
	types []columnType
}

type columnType struct {
	scanType                 reflect.Type
	name                     string
	length, precision, scale int64
	nullable                 bool

	hasLength, hasPrecision, hasNullable bool
}

func readColumnInfo(rows driver.Rows) *columnInfo {
	names := rows.Columns()
	c := &columnInfo{make([]string, len(names)), make([]columnType, len(names))}
	for i, name := range names {
		c.names[i] = strings.Clone(name) // pgdriver's column names point into a pooled buffer
		t := &c.types[i]
		t.scanType = reflect.TypeFor[any]()
		if r, ok := rows.(driver.RowsColumnTypeScanType); ok {
			t.scanType = r.ColumnTypeScanType(i)
		}
		if r, ok := rows.(driver.RowsColumnTypeDatabaseTypeName); ok {
			t.name = r.ColumnTypeDatabaseTypeName(i)
		}
		if r, ok := rows.(driver.RowsColumnTypeLength); ok {
			t.length, t.hasLength = r.ColumnTypeLength(i)
		}
		if r, ok := rows.(driver.RowsColumnTypePrecisionScale); ok {
			t.precision, t.scale, t.hasPrecision = r.ColumnTypePrecisionScale(i)
		}
		if r, ok := rows.(driver.RowsColumnTypeNullable); ok {
			t.nullable, t.hasNullable = r.ColumnTypeNullable(i)
		}
	}
	return c
}

// HasColumns reports whether the result set has any columns. A write without RETURNING has none.
func (c *columnInfo) HasColumns() bool { return len(c.names) > 0 }

// Columns implements driver.Rows.
func (c *columnInfo) Columns() []string { return slices.Clone(c.names) } // callers such as sqlx keep or change them

// ColumnTypeScanType implements driver.RowsColumnTypeScanType.
func (c *columnInfo) ColumnTypeScanType(i int) reflect.Type { return c.types[i].scanType }

// ColumnTypeDatabaseTypeName implements driver.RowsColumnTypeDatabaseTypeName.
func (c *columnInfo) ColumnTypeDatabaseTypeName(i int) string { return c.types[i].name }

// ColumnTypeLength implements driver.RowsColumnTypeLength.
func (c *columnInfo) ColumnTypeLength(i int) (length int64, ok bool) {
	return c.types[i].length, c.types[i].hasLength
}

// ColumnTypePrecisionScale implements driver.RowsColumnTypePrecisionScale.
func (c *columnInfo) ColumnTypePrecisionScale(i int) (precision, scale int64, ok bool) {
	return c.types[i].precision, c.types[i].scale, c.types[i].hasPrecision
}

// ColumnTypeNullable implements driver.RowsColumnTypeNullable.
func (c *columnInfo) ColumnTypeNullable(i int) (nullable, ok bool) {
	return c.types[i].nullable, c.types[i].hasNullable
}
