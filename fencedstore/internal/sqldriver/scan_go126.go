//go:build !go1.27

package sqldriver

import "database/sql/driver"

// WithDriverScan returns r: before Go 1.27, no driver scans by itself.
func (r *Rows) WithDriverScan() driver.Rows { return r }

// WithBufferedScan returns r, for the same reason.
func (r *Rows) WithBufferedScan(DecodeFunc) driver.Rows { return r }
