package sqldriver

import (
	"database/sql"
	"database/sql/driver"
	"errors"
	"uuid"
)

// WithDriverScan returns r with support for driver.RowsColumnScanner, if the driver has it. Do not
// use it with ReadAhead, because the driver cannot scan rows that r has buffered.
func (r *Rows) WithDriverScan() driver.Rows {
	if scanner, ok := r.source.(driver.RowsColumnScanner); ok {
		return &driverScanRows{Rows: r, scanner: scanner}
	}
	return r
}

// WithBufferedScan returns r as driver.Rows that implement driver.RowsColumnScanner if the driver
// does. The driver can scan only its current row, so buffered rows are scanned with decode instead.
// Call WithBufferedScan before ReadAhead.
func (r *Rows) WithBufferedScan(decode DecodeFunc) driver.Rows {
	if _, ok := r.source.(driver.RowsColumnScanner); ok {
		return &bufferedScanRows{Rows: r, decode: decode}
	}
	return r
}

type driverScanRows struct {
	*Rows
	scanner driver.RowsColumnScanner
}

// NextRow implements driver.RowsColumnScanner.
func (r *driverScanRows) NextRow() error {
	if r.streaming() && r.gotRow(r.scanner.NextRow()) {
		return nil
	}
	return r.errAtEnd()
}

// ScanColumn implements driver.RowsColumnScanner.
func (r *driverScanRows) ScanColumn(ctx driver.ScanContext, i int, dest any) error {
	if !r.streaming() {
		return errors.New("the result set has no further row")
	}
	err := r.scanner.ScanColumn(ctx, i, dest)
	if err == nil || !isUUID(dest) {
		return err
	}
	var value any
	if err := r.scanner.ScanColumn(ctx, i, &value); err != nil {
		return err
	}
	return sql.ConvertAssign(ctx, dest, value)
}

type bufferedScanRows struct {
	*Rows
	decode DecodeFunc
	row    []driver.Value
}

// NextRow implements driver.RowsColumnScanner.
func (r *bufferedScanRows) NextRow() error {
	if len(r.row) != len(r.names) {
		r.row = make([]driver.Value, len(r.names))
	}
	return r.Next(r.row)
}

// ScanColumn implements driver.RowsColumnScanner.
func (r *bufferedScanRows) ScanColumn(ctx driver.ScanContext, i int, dest any) error {
	err := r.decode(r.types[i].name, r.row[i], dest)
	if errors.Is(err, driver.ErrSkip) || (err != nil && isUUID(dest)) {
		return sql.ConvertAssign(ctx, dest, r.row[i])
	}
	return err
}

// isUUID reports whether dest points to a uuid.UUID. database/sql can scan text or bytea into that
// type, but pgx cannot. So ScanColumn falls back to database/sql's conversion.
func isUUID(dest any) bool {
	switch dest.(type) {
	case *uuid.UUID, **uuid.UUID:
		return true
	}
	return false
}
