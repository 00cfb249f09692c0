package pgsql

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/fenced-go/fenced/fencedstore"
)

// Row builds the statements that write a row that stores its own mark. Each statement selects three
// values: the number of rows found, whether fence_deleted was already set, and the number of rows
// changed.
type Row struct {
	Table      string // quoted
	KeyColumns []string
	Key        []any
	Columns    []string
	Values     []any
	Fence      fencedstore.Fence
	// NeedsClaim makes a statement fail unless the row already has the mark of Fence. An Upsert
	// still inserts a missing row.
	NeedsClaim bool
}

// Claim returns a statement that durably raises the row's mark to r.Fence.
func (r *Row) Claim() Statement { return r.update("", Durable) }

// Update sets the columns of a row that is not deleted.
func (r *Row) Update() Statement {
	var assignments strings.Builder
	for i, column := range r.Columns {
		fmt.Fprintf(&assignments, "%s = %s, ", quote(column), r.placeholder(len(r.Key)+i))
	}
	return r.update(assignments.String(), "not fence_deleted")
}

// Delete marks the row as deleted.
func (r *Row) Delete() Statement { return r.update("fence_deleted = true, ", "true") }

// guard returns the call of row_guard, which fails if the row refuses the fence. mark and id are
// the expressions for the row's and the writer's fence ID, and markHash and hash those for their
// holders.
//
// row_guard accepts every ID above the mark. If a claim is needed, such an ID is replaced by -1,
// which is below every mark. row_guard then raises CodeStale, with a mark that is below the real ID.
func (r *Row) guard(mark, markHash, id, hash string) string {
	if r.NeedsClaim {
		id = "case when " + id + " > " + mark + " then -1 else " + id + " end"
	}
	return "fencedstore.row_guard(" + mark + ", " + markHash + ", " + id + ", " + hash + ")"
}

// update returns a statement that locks the row, fails if the fence is refused, and writes if
// condition holds. Locking first ensures that the checks and the write all see the newest version
// of the row.
func (r *Row) update(assignments, condition string) Statement {
	terms := make([]string, len(r.KeyColumns))
	for i, column := range r.KeyColumns {
		terms[i] = quote(column) + " = " + r.placeholder(i)
	}
	where := strings.Join(terms, " and ")
	return r.statement("with seen as materialized (select fence_deleted from " + r.Table + " where " + where +
		" and " + r.guard("fence_id", "fence_holder", "$1::int8", "sha256($2::bytea)") + " for no key update), " +
		"done as (update " + r.Table + " set " + assignments + "fence_id = $1::int8, fence_holder = sha256($2::bytea) where " + where +
		" and exists (select from seen where " + condition + ") returning 1) " +
		"select (select count(*) from seen), coalesce((select fence_deleted from seen), false), (select count(*) from done)")
}

// Upsert inserts the row or sets its columns.
func (r *Row) Upsert() Statement {
	var columns, values, sets []string
	for i, column := range slices.Concat(r.KeyColumns, r.Columns) {
		columns = append(columns, quote(column))
		values = append(values, r.placeholder(i))
	}
	for _, column := range columns[len(r.KeyColumns):] {
		sets = append(sets, column+" = excluded."+column)
	}
	keys := strings.Join(columns[:len(r.KeyColumns)], ", ")
	sets = append(sets, "fence_id = excluded.fence_id", "fence_holder = excluded.fence_holder", "fence_deleted = false")
	return r.statement("with done as (insert into " + r.Table + " as r (" + strings.Join(columns, ", ") + ", fence_id, fence_holder) overriding system value values (" +
		strings.Join(values, ", ") + ", $1::int8, sha256($2::bytea)) on conflict (" + keys + ") do update set " + strings.Join(sets, ", ") +
		" where " + r.guard("r.fence_id", "r.fence_holder", "excluded.fence_id", "excluded.fence_holder") + " returning 1) " +
		"select 1::int8, false, (select count(*) from done)")
}

func (r *Row) statement(sql string) Statement {
	return Statement{sql, slices.Concat([]any{r.Fence.ID, secret{[]byte(r.Fence.Holder)}}, r.Key, r.Values)}
}

// placeholder returns "$3" for i = 0, "$4" for i = 1, and so on. A statement's parameters are the
// fence ($1 and $2), then r.Key, then r.Values.
func (*Row) placeholder(i int) string { return "$" + strconv.Itoa(3+i) }

func quote(column string) string { return pgx.Identifier{column}.Sanitize() }
