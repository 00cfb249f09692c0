// Package mysql fences writes to MySQL and MariaDB. It wraps github.com/go-sql-driver/mysql, so
// a repository on database/sql, sqlx or GORM stays as it is:
//
//	db, err := mysql.OpenSQL("mysql", dsn, nil) // was sql.Open("mysql", dsn)
//	store, err := mysql.NewSQL(db, nil)
//	locker, err := fencedlock.New(rdb, &fencedlock.Options{Stores: []fencedstore.Claimer{store}})
//
//	err = locker.Do(ctx, "invoices", nil, func(ctx context.Context, _ fencedstore.Fence) error {
//		_, err := db.ExecContext(ctx, "UPDATE invoice SET paid = true WHERE id = ?", id)
//		return err // a fencedstore.ErrStale once a successor has the lock
//	})
//
// Package migrations/mysql has the two tables that it needs. docs/mysql.md is the manual.
//
// # How it works
//
// A claim raises the resource's row in fenced_marks. A guard reads that row with a shared lock,
// first in each transaction, so a newer claim waits until the transaction has ended. The guard
// also takes a named lock, by which a successor finds the connection of a paused holder.
//
// # Only wrapped handles are fenced
//
// After a deadlock or an implicit commit, the server has ended the transaction while sql.Tx
// carries on in autocommit. The wrapper notices that and refuses the later statements. A guard
// in a bare transaction could not, so this package has none.
package mysql
