package admin

import (
	"context"
	"fmt"

	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgsql"
)

// table has the fields of postgres.ProtectedTable, which documents them.
type table = struct {
	Name                                        string
	OnTrial, Disabled, Removable, ExemptInserts bool
}

// ProtectedTables lists the protected tables and partitions, sorted by name.
func ProtectedTables[T ~table](ctx context.Context, db Client) ([]T, error) {
	tables, err := queryAll(ctx, db, pgsql.Statement{SQL: pgsql.ProtectedTables}, func(r row, dest *T) error {
		var t table
		err := r.Scan(&t.Name, &t.OnTrial, &t.Disabled, &t.Removable, &t.ExemptInserts)
		*dest = T(t)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("postgres: list protected tables: %w", err)
	}
	return tables, nil
}
