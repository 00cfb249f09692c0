package mysql

import (
	"database/sql"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/sqlwrap"
	"github.com/fenced-go/fenced/internal/onetx"
)

// Embedding txStore makes an SQLStore a [fencedstore.TxStore].
type txStore = onetx.Base[*sql.Tx]

// WithTxOptions returns a view of s that makes fencedlock.DoTx begin its transaction with opts.
// Every isolation level of the server works, and so does a read-only transaction. The view is safe
// for concurrent use.
func (s *SQLStore) WithTxOptions(opts sql.TxOptions) fencedstore.TxStore[*sql.Tx] {
	return s.newTxStore(opts)
}

// newTxStore returns a store whose transactions follow an ordinary claim. Sending the claim with
// BEGIN would save little, because MySQL cannot skip the flush of a single commit.
func (s *SQLStore) newTxStore(opts sql.TxOptions) txStore {
	return onetx.NewBase(sqlwrap.TxDriver{Package: pkg, Store: s, DB: s.handle.DB, Options: opts})
}
