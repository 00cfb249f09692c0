package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/fenced-go/fenced/bench/internal/rounds"
	"github.com/fenced-go/fenced/fencedstore/mysql"
	"github.com/fenced-go/fenced/internal/testenv"
	migrations "github.com/fenced-go/fenced/migrations/mysql"
)

func main() { rounds.Main(run) }

const mostConns = 8

var accounts = "CREATE TABLE account (id INT PRIMARY KEY AUTO_INCREMENT, balance BIGINT NOT NULL);" +
	strings.Repeat("INSERT INTO account (balance) VALUES (0);", mostConns)

func run(ctx context.Context, p *rounds.Program) (err error) {
	server, err := testenv.StartMySQL("--innodb-flush-log-at-trx-commit=1")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, server.Stop()) }()
	version, err := createDatabase(ctx, server.DirectDSN(""))
	if err != nil {
		return err
	}
	p.Printf("server: %s\n\n", version)
	dsn := server.DirectDSN("bank")
	bare, bareErr := sql.Open("mysql", dsn)
	wrapped, wrappedErr := mysql.OpenSQL("mysql", dsn, nil)
	if err := errors.Join(bareErr, wrappedErr); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, bare.Close(), wrapped.Close()) }()
	bare.SetMaxIdleConns(mostConns)
	wrapped.SetMaxIdleConns(mostConns)
	b, err := newBank(ctx, bare, wrapped)
	if err != nil {
		return err
	}
	for _, conns := range []int{1, mostConns} {
		if err := throughput(ctx, p, b, conns); err != nil {
			return err
		}
	}
	if err := protectedTables(ctx, p, b); err != nil {
		return err
	}
	return wholeJob(ctx, p, b)
}

func createDatabase(ctx context.Context, dsn string) (version string, err error) {
	db, err := sql.Open("mysql", dsn+"?multiStatements=true")
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, db.Close()) }()
	script := "CREATE DATABASE bank; USE bank;" + migrations.UpSQL() + accounts
	if _, err := db.ExecContext(ctx, script); err != nil {
		return "", err
	}
	err = db.QueryRowContext(ctx, "SELECT VERSION()").Scan(&version)
	return version, err
}

func throughput(ctx context.Context, p *rounds.Program, b *bank, conns int) error {
	r, err := p.Compare(ctx, rounds.Plan{
		Name:   fmt.Sprintf("one row in one transaction, connections: %d", conns),
		Rounds: rounds.Pick(p, 120, 20), Slice: 50 * time.Millisecond, Workers: conns,
	}, b.variants()...)
	if err != nil {
		return err
	}
	p.Report.AtLeast(fmt.Sprint("mysql_unfenced_vs_bare_", conns), r.Ratio(rounds.PerSecond, "unfenced", "update"), 0.97)
	p.Report.AtLeast(fmt.Sprint("mysql_guarded_vs_tx_", conns), r.Ratio(rounds.PerSecond, "guarded", "tx"), 0.7)
	return nil
}
