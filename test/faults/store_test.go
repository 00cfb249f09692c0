package faults_test

import (
	"context"
	"fmt"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/test/faults"
)

// register is the store under test, with one value per resource. Callers pass the fence both as f
// and in ctx, except when they write without a lock.
type register interface {
	claimer() fencedstore.Claimer
	read(ctx context.Context, f fencedstore.Fence) (string, error)
	// write makes one attempt to store o.Value, using o.Path.Method.
	write(ctx context.Context, f fencedstore.Fence, o *faults.Op) error
}

type txRegister interface {
	register
	doTx(ctx context.Context, l *fencedlock.Locker, resources []string, fn txFunc) error
}

type txFunc func(ctx context.Context, tx registerTx) error

type registerTx interface {
	read(ctx context.Context, f fencedstore.Fence) (string, error)
	write(ctx context.Context, o *faults.Op) error
}

// clientOf returns the client of worker i. On Postgres, each worker has a different client.
func (s faultSetup) clientOf(i int) faults.Client {
	switch {
	case s.Postgres != "":
		return [crewSize]faults.Client{faults.PgxPool, faults.SQLOnPgx, faults.SQLOnPQ}[i]
	case s.MySQL != "":
		return faults.SQLOnMySQL
	}
	return faults.S3
}

func (s faultSetup) newRegister(ctx context.Context) (register, error) {
	switch s.Client {
	case faults.PgxPool:
		return newPgxRegister(ctx, s)
	case faults.SQLOnPgx:
		return newPostgresSQLRegister("pgx", s)
	case faults.SQLOnPQ:
		return newPostgresSQLRegister("postgres", s)
	case faults.SQLOnMySQL:
		return newMySQLRegister(s)
	case faults.S3:
		return newS3Register(ctx, s.S3)
	}
	return nil, fmt.Errorf("there is no client %q", s.Client)
}
