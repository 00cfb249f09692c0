package sqlwrap

import (
	"context"
	"database/sql/driver"
	"runtime"
	"strings"
	"sync/atomic"

	"github.com/fenced-go/fenced/fencedstore/internal/sqldriver"
)

// Driver implements driver.Connector. By default it returns a guarding driver. Tracing libraries
// open connections through the result, and would otherwise bypass the guards.
func (c *Connector) Driver() driver.Driver {
	if c.config.BareDriver || calledBy(c.config.BareDriverFor) {
		return c.Connector.Driver()
	}
	return &c.driver
}

// calledBy reports whether the current call of Connector.Driver comes from package pkg, directly or
// through sql.DB.Driver.
func calledBy(pkg string) bool {
	var callers [4]uintptr
	frames := runtime.CallersFrames(callers[:runtime.Callers(3, callers[:])])
	for {
		if frame, more := frames.Next(); !more || !strings.HasPrefix(frame.Function, "database/sql.") {
			return pkg != "" && strings.HasPrefix(frame.Function, pkg+".")
		}
	}
}

// guardedDriver is the driver.Driver of a Connector. It opens guarded connections to any DSN, with
// that Connector's Config.
type guardedDriver struct {
	parent *Connector
	other  atomic.Pointer[Connector] // cached Connector for the latest DSN other than the parent's
}

// Unwrap returns the wrapped driver, whose connections are not guarded.
func (d *guardedDriver) Unwrap() driver.Driver { return d.parent.Connector.Driver() }

// Open implements driver.Driver.
func (d *guardedDriver) Open(dsn string) (driver.Conn, error) {
	c, err := d.OpenConnector(dsn)
	if err != nil {
		return nil, err
	}
	return c.Connect(context.Background())
}

// OpenConnector implements driver.DriverContext. Several sql.DBs may share the returned Connector,
// so it is wrapped in a struct that hides its Close method.
func (d *guardedDriver) OpenConnector(dsn string) (driver.Connector, error) {
	// Reuse the Connector for a known DSN, because we compare Connectors to tell whether two
	// sql.DBs use the same database.
	for _, c := range []*Connector{d.parent, d.other.Load()} {
		if c != nil && c.config.DSN != nil && *c.config.DSN == dsn {
			return struct{ driver.Connector }{c}, nil
		}
	}
	dsn = strings.Clone(dsn) // the connector keeps the DSN, and the caller may reuse its memory
	inner, err := sqldriver.NewConnector(d.Unwrap(), dsn)
	if err != nil {
		return nil, err
	}
	config := d.parent.config
	config.DSN = &dsn
	c := NewConnector(inner, config)
	d.other.Store(c)
	return struct{ driver.Connector }{c}, nil
}

// soleConnector returns the Connector that every sql.DB with driver d must be using. It returns nil
// if d has Connectors for several DSNs, or if d is nil.
func (d *guardedDriver) soleConnector() *Connector {
	if d == nil || d.other.Load() != nil {
		return nil
	}
	return d.parent
}
