package postgres_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/fenced-go/fenced/fencedstore"
)

// The simple protocol joins the texts of a batch. One that ends in the middle of a
// string would have the next begin inside it, and end it where it wants.
func TestTextThatWouldSwallowTheNextIsRefused(t *testing.T) {
	t.Parallel()
	url := database(t)
	for _, mode := range execModes {
		pool := openPool(t, url, execMode(mode))
		s := newStore(t, pool, nil)
		f := claimed(t, s, mode.String(), 1)
		for _, b := range []*pgx.Batch{
			batchOf("select '", "'; commit; insert into kv values ('k', 'v') --'"),
			batchOf(`select 1 as "`, `"; commit; insert into kv values ('k', 'v') --"`),
			batchOf("select $a$", "$a$; commit; insert into kv values ('k', 'v') --$a$"),
			batchOf("select 1 /*", "*/; commit; insert into kv values ('k', 'v') --*/"),
		} {
			err := s.SendBatch(t.Context(), f, b)
			var option *fencedstore.ArgumentError
			if !errors.As(err, &option) || option.Name != "sql" {
				t.Errorf("%v: got %v, want an error of the argument", mode, err)
			}
		}
		// a line comment ends before the next text
		if err := s.SendBatch(t.Context(), f, batchOf("select 1 --", "select 2")); err != nil {
			t.Errorf("%v, a line comment: %v", mode, err)
		}
		if got := value(t, pool, "k"); got != "" {
			t.Errorf("%v: %q was written", mode, got)
		}
	}
}

func TestStatementThatMayEndTheGuardIsRefusedBeforeAnyEffect(t *testing.T) {
	t.Parallel()
	url := database(t)
	for _, mode := range execModes {
		pool := openPool(t, url, execMode(mode))
		s := newStore(t, pool, nil)
		f, g := claimed(t, s, mode.String(), 1), claimed(t, s, mode.String()+" too", 1)
		ctx := fencedstore.NewContext(t.Context(), f)
		const sql = "commit"
		b := batchOf("insert into kv values ('k', 'v')", sql)
		_, exec := s.Exec(ctx, f, sql)
		_, repo := s.Repo().Exec(ctx, sql)
		rows, query := s.Repo().Query(ctx, sql)
		rows.Close()
		_, several := s.Exec(ctx, f, "insert into kv values ('k', 'v'); commit")
		for what, err := range map[string]error{
			"Exec": exec, "SendBatch": s.SendBatch(ctx, f, b), "SendBatchMany": s.SendBatchMany(ctx, []fencedstore.Fence{f, g}, b),
			"Repo.Exec": repo, "Repo.Query": query, "Rows": rows.Err(), "Repo.QueryRow": s.Repo().QueryRow(ctx, sql).Scan(nil),
			"Repo.SendBatch": s.Repo().SendBatch(ctx, b).Close(), "one of several": several,
		} {
			var option *fencedstore.ArgumentError
			if !errors.As(err, &option) || option.Name != "sql" {
				t.Errorf("%v, %s: got %v, want an error of the argument", mode, what, err)
			}
		}
		if got := value(t, pool, "k"); got != "" {
			t.Errorf("%v: %q was written", mode, got)
		}
	}
}

// Its rows travel in messages of their own, which a batch has no place for: the server
// would wait for them, and the guard with it.
func TestCopyFromOrToTheClientIsRefusedBeforeAnythingIsSent(t *testing.T) {
	t.Parallel()
	s := newStore(t, unused{t}, nil)
	f := fence("r", 1)
	ctx := fencedstore.NewContext(t.Context(), f)
	for _, sql := range []string{"copy kv from stdin", "COPY kv TO STDOUT"} {
		_, exec := s.Exec(ctx, f, sql)
		_, repo := s.Repo().Exec(ctx, sql)
		for what, err := range map[string]error{
			"Exec": exec, "Repo.Exec": repo, "Repo.QueryRow": s.Repo().QueryRow(ctx, sql).Scan(nil),
			"SendBatch": s.SendBatch(ctx, f, batchOf("select 1", sql)), "Repo.SendBatch": s.Repo().SendBatch(ctx, batchOf(sql)).Close(),
		} {
			if !isOption(err, "sql") || !strings.Contains(err.Error(), "InTx") || !strings.Contains(err.Error(), "CopyFrom") {
				t.Errorf("%s, %s: got %v, want an error of the argument that names the way", what, sql, err)
			}
		}
	}
}

// The text of a statement that the application has prepared is only its name.
func TestStatementPreparedByNameIsNotSeenThrough(t *testing.T) {
	t.Parallel()
	sc := newScene(t)
	conn := sc.actor().conn
	if _, err := conn.Prepare(t.Context(), "work", "do 'begin end'"); err != nil {
		t.Fatal(err)
	}
	if _, err := newStore(t, conn, nil).Exec(t.Context(), sc.old, "work"); err != nil {
		t.Errorf("got %v: the documentation says that it is let through", err)
	}
}
