//go:build !go1.27

package sqldriver

import "database/sql/driver"

// WithDriverScan returns r unchanged, because driver.RowsColumnScanner needs Go 1.27.
func (r *Rows) WithDriverScan() driver.Rows { return r }

// WithBufferedScan returns r unchanged, because driver.RowsColumnScanner needs Go 1.27.
func (r *Rows) WithBufferedScan(DecodeFunc) driver.Rows { return r }
