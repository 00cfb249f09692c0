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
)

const manyRows = 1000

// protectedTables measures how much fenced's triggers, which reject writes without a fence, slow
// down an UPDATE. It compares a table without triggers to tables set up by Protect and ProtectBy.
func protectedTables(ctx context.Context, p *rounds.Program, b *bank) error {
	tables := []string{"open", "whole", "by"}
	for _, table := range tables {
		if err := createInvoices(ctx, b.bare, "invoice_"+table); err != nil {
			return err
		}
	}
	err := errors.Join(mysql.Protect(ctx, b.bare, "invoice_whole", "account/0"), mysql.ProtectBy(ctx, b.bare, "invoice_by", "account", "account/"))
	if err != nil {
		return err
	}
	for _, rows := range []int{1, manyRows} {
		var variants []rounds.Variant
		for _, table := range tables {
			variants = append(variants, variant(table, updateInvoices("invoice_"+table, rows), b.wrapped, b.set[:1]))
		}
		r, err := p.Compare(ctx, rounds.Plan{
			Name:   fmt.Sprintf("protected tables, rows in one statement: %d", rows),
			Rounds: rounds.Pick(p, 120, 20), Slice: 50 * time.Millisecond, Workers: 1,
		}, variants...)
		if err != nil {
			return err
		}
		for _, table := range tables[1:] {
			name, slowdown := fmt.Sprintf("mysql_protected_%s_%d", table, rows), r.Ratio(rounds.PerSecond, "open", table)
			if rows == 1 {
				p.Report.AtMost(name, slowdown, 1.1)
			} else {
				p.Printf("%s: %.2f (%.2f–%.2f) of the open table's time\n", name, slowdown.Mid, slowdown.Low, slowdown.High)
			}
		}
	}
	return nil
}

func createInvoices(ctx context.Context, db *sql.DB, table string) error {
	_, err := db.ExecContext(ctx, "CREATE TABLE "+table+" (id INT PRIMARY KEY AUTO_INCREMENT, account INT NOT NULL DEFAULT 0, total BIGINT NOT NULL)")
	if err != nil {
		return err
	}
	_, err = db.ExecContext(ctx, "INSERT INTO "+table+" (total) VALUES (0)"+strings.Repeat(", (0)", manyRows-1))
	return err
}

func updateInvoices(table string, rows int) func(context.Context, *sql.DB, int) error {
	return func(ctx context.Context, db *sql.DB, _ int) error {
		_, err := db.ExecContext(ctx, "UPDATE "+table+" SET total = total + 1 WHERE id <= ?", rows)
		return err
	}
}
