package fencedstore

import (
	"context"

	"github.com/fenced-go/fenced/internal/onetx"
)

// Claimer is a store at which a holder claims its fence, before the holder reads or writes.
//
// A Claimer is safe for concurrent use by several goroutines and processes.
type Claimer interface {
	// Claim raises the high-water mark of f.Resource to f, in a durable step of its own.
	// When Claim has returned nil, f is the newest fence here, and every guarded write of
	// an older fence has either finished or can no longer succeed: no older holder can
	// overwrite what this one reads from now on.
	//
	// Claim accepts an ID above the mark. It also accepts the newest claim again, so repeating a
	// claim is safe. It refuses a lower ID with a *[StaleError] and an equal one of another holder
	// with a *[FenceReusedError]; a refusal changes nothing. A malformed fence is an
	// [ErrInvalidFence] before anything is sent. When the answer is lost it returns an
	// [ErrUnknownOutcome]. It returns soon after ctx has ended.
	Claim(ctx context.Context, f Fence) error
}

// Store is the minimal key-value interface through which package storetest runs its conformance
// tests on an adapter. Applications rarely use it, because adapters have richer methods of their
// own.
type Store interface {
	Claimer
	// Write sets key to value under the guard of f, or deletes key when value
	// is nil (an empty value that is not nil is kept as such). Check and write
	// are one atomic step.
	//
	// f must be the resource's newest claim, by its ID and the holder's secret. A lower ID is a
	// *[StaleError], an equal ID of another holder a *[FenceReusedError], and
	// a fence that was never claimed here a *[NotClaimedError]: a guard never
	// raises the mark. A refused write has no effect at all. The mark outlives
	// the key. When the answer is lost Write returns an [ErrUnknownOutcome];
	// the same call with the same fence may be repeated.
	Write(ctx context.Context, f Fence, key string, value []byte) error
	// Read returns the value of key, or [ErrNotFound]. Reads are not guarded: a holder calls Claim
	// before it reads, and from then on no older holder can change the value.
	Read(ctx context.Context, key string) ([]byte, error)
}

// TxStore is a database in which fencedlock.DoTx can run a transaction of type T. A *postgres.Store
// is one for pgx.Tx, and a *postgres.SQLStore for *sql.Tx. Other modules cannot implement it.
type TxStore[T any] interface{ onetx.Store[T] }
