package wrappertest

import (
	"context"
	"database/sql"
	"database/sql/driver"

	"github.com/jackc/pgx/v5/stdlib"

	"github.com/fenced-go/fenced/internal/testenv/testdb"
)

func init() { sql.Register(Pgx2.Name, connect2Driver{}) }

// connect2Driver gives stdlib.GetConnector2 a name, because the cases open their handles by name.
type connect2Driver struct{}

func connector2(url string) driver.Connector {
	return stdlib.GetConnector2(testdb.Connect2URL(url), stdlib.Options2{})
}

// OpenConnector implements [driver.DriverContext].
func (connect2Driver) OpenConnector(url string) (driver.Connector, error) {
	return connector2(url), nil
}

// Open implements [driver.Driver].
func (connect2Driver) Open(url string) (driver.Conn, error) {
	return connector2(url).Connect(context.Background())
}
