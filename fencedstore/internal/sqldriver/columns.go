package sqldriver

import (
	"database/sql/driver"
	"reflect"
	"strings"
)

// columns describes a result set, also after its rows are closed. It implements the
// RowsColumnType interfaces of package driver.
type columns struct {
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

func describe(rows driver.Rows) columns {
	names := rows.Columns()
	c := columns{make([]string, len(names)), make([]columnType, len(names))}
	for i, name := range names {
		c.names[i] = strings.Clone(name) // pgdriver's point into a pooled buffer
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

// Columns implements driver.Rows.
func (c *columns) Columns() []string { return c.names }

// ColumnTypeScanType implements driver.RowsColumnTypeScanType.
func (c *columns) ColumnTypeScanType(i int) reflect.Type { return c.types[i].scanType }

// ColumnTypeDatabaseTypeName implements driver.RowsColumnTypeDatabaseTypeName.
func (c *columns) ColumnTypeDatabaseTypeName(i int) string { return c.types[i].name }

// ColumnTypeLength implements driver.RowsColumnTypeLength.
func (c *columns) ColumnTypeLength(i int) (length int64, ok bool) {
	return c.types[i].length, c.types[i].hasLength
}

// ColumnTypePrecisionScale implements driver.RowsColumnTypePrecisionScale.
func (c *columns) ColumnTypePrecisionScale(i int) (precision, scale int64, ok bool) {
	return c.types[i].precision, c.types[i].scale, c.types[i].hasPrecision
}

// ColumnTypeNullable implements driver.RowsColumnTypeNullable.
func (c *columns) ColumnTypeNullable(i int) (nullable, ok bool) {
	return c.types[i].nullable, c.types[i].hasNullable
}
