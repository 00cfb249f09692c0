package sqlwrap

import (
	"context"
	"database/sql/driver"
	"runtime"
	"strings"
	"sync/atomic"

	"github.com/fenced-go/fenced/fencedstore/internal/sqldriver"
)

// Driver implements driver.Connector. Tracers open their connections through the result, so those
// are guarded as well.
func (c *Connector) Driver() driver.Driver {
	if c.config.BareDriver || calledBy(c.config.BareDriverFor) {
		return c.Connector.Driver()
	}
	return &c.driver
}

// calledBy reports whether a function of pkg has called Connector.Driver, directly or through
// sql.DB.Driver.
func calledBy(pkg string) bool {
	var callers [4]uintptr
	frames := runtime.CallersFrames(callers[:runtime.Callers(3, callers[:])])
	for {
		if frame, more := frames.Next(); !more || !strings.HasPrefix(frame.Function, "database/sql.") {
			return pkg != "" && strings.HasPrefix(frame.Function, pkg+".")
		}
	}
}

// guardedDriver opens connections as its parent does, for any data source name.
type guardedDriver struct {
	parent *Connector
	other  atomic.Pointer[Connector] // for the last name that was not the parent's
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

// OpenConnector implements driver.DriverContext. Equal names share a Connector, by which a store
// is recognised, so the result has no Close.
func (d *guardedDriver) OpenConnector(dsn string) (driver.Connector, error) {
	for _, c := range []*Connector{d.parent, d.other.Load()} {
		if c != nil && c.config.DSN != nil && *c.config.DSN == dsn {
			return struct{ driver.Connector }{c}, nil
		}
	}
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

// soleConnector returns the Connector of every connection that d may stand for, or nil.
func (d *guardedDriver) soleConnector() *Connector {
	if d == nil || d.other.Load() != nil {
		return nil
	}
	return d.parent
}
