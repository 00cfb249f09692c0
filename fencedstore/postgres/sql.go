package postgres

import (
	"context"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/fenced-go/fenced/fencedstore"
)

// Every parameter is cast, so that its type depends neither on the SQL around it nor on
// pgx's execution mode. The holder is always a parameter, so that neither
// pg_stat_activity nor pg_stat_statements shows it. The simple protocol has no
// parameters: in that mode pgx writes the holder into the text, which the server shows in
// pg_stat_activity, and in its log when a statement fails.
const (
	claimSQL = "select fencedstore.claim($1::text, $2::int8, $3::bytea, $4::int8)"
	guardSQL = "select fencedstore.guard($1::text, $2::int8, $3::bytea, $4::int8)"
	// The arrays are text, which drivers of database/sql can send.
	guardManySQL = "select fencedstore.guard_many($1::text[], $2::int8[], $3::bytea[], $4::int8)"
	claimManySQL = "select to_json(fencedstore.claim_many($1::text[], $2::int8[], $3::bytea[]))::text"
	takeOverSQL  = "select to_json(fencedstore.take_over($1::text, $2::int8, $3::bytea, $4::int8, $5::int8))::text"
	// The keys are fields of BusyError.
	holdersSQL = "select json_build_object('PIDs', array_remove(array_agg(pid), null), 'Prepared', array_remove(array_agg(prepared), null))::text" +
		" from fencedstore.holders($1::text)"
	evictSQL = "select fencedstore.evict($1::text)"

	// guardOptionalSQL guards fences of which only the first few must have been claimed. It
	// skips another one if the mark is lower or missing. It locks in the order of guard_many.
	// As a DO block it needs no migration and no grant, but it can have no parameters:
	// guardOptionalArgsSQL passes them in settings of the transaction.
	guardOptionalArgsSQL = "select set_config('fencedstore.resources', $1::text, true), set_config('fencedstore.ids', $2::text, true)," +
		" set_config('fencedstore.holders', $3::text, true) is null, set_config('fencedstore.left_ms', $4::int8::text, true)," +
		" set_config('fencedstore.required', $5::int8::text, true)"
	guardOptionalSQL = `do $$ declare f record; begin
  for f in select * from unnest(current_setting('fencedstore.resources')::text[], current_setting('fencedstore.ids')::int8[],
                                current_setting('fencedstore.holders')::bytea[]) with ordinality a(resource, id, holder, n)
            order by hashtext(resource collate "C") loop
    begin
      perform fencedstore.guard(f.resource, f.id, f.holder, nullif(current_setting('fencedstore.left_ms'), '')::int8);
    exception when sqlstate 'ZF001' or sqlstate 'ZF002' or sqlstate 'ZF003' then
      if f.n <= current_setting('fencedstore.required')::int8 or not (sqlstate = 'ZF003' or sqlerrm like '%below the floor') then
        declare mark text; begin
          get stacked diagnostics mark = pg_exception_detail;
          raise using errcode = sqlstate, message = sqlerrm, detail = mark, constraint = f.resource;
        end;
      end if;
    end;
  end loop;
end $$`

	// guardOptionalLargeSQL is guardOptionalSQL for large sets, where a guard for each fence would
	// take two locks and copy fencedstore.shown. It tries each optional fence and rolls the attempt
	// back by raising ZF999. Then one guard_many locks all fences that apply.
	guardOptionalLargeSQL = `do $$ declare
  resources text[] := current_setting('fencedstore.resources');
  ids int8[] := current_setting('fencedstore.ids');
  holders bytea[] := current_setting('fencedstore.holders');
  applies bool[] := array_fill(true, array[cardinality(ids)]);
  required int8 := current_setting('fencedstore.required');
  mark text;
  f record;
begin
  for f in select * from unnest(resources, ids, holders) with ordinality a(resource, id, holder, n) where n > required loop
    begin
      perform fencedstore.guard(f.resource, f.id, f.holder);
      raise sqlstate 'ZF999';
    exception when sqlstate 'ZF001' or sqlstate 'ZF002' or sqlstate 'ZF003' then
      if not (sqlstate = 'ZF003' or sqlerrm like '%below the floor') then
        get stacked diagnostics mark = pg_exception_detail;
        raise using errcode = sqlstate, message = sqlerrm, detail = mark, constraint = f.resource;
      end if;
      applies[f.n] := false;
    when sqlstate 'ZF999' then
      null;
    end;
  end loop;
  perform fencedstore.guard_many(array_agg(resource), array_agg(id), array_agg(holder), nullif(current_setting('fencedstore.left_ms'), '')::int8)
     from unnest(resources, ids, holders, applies) a(resource, id, holder, wanted) where wanted;
end $$`

	// markTxSQL marks a transaction that has no guard; a guard leaves fencedstore.shown.
	// sameTxSQL is false once a marked or guarded transaction has been replaced by another.
	markTxSQL = "select set_config('fencedstore.marked', 'on', true)"
	sameTxSQL = "select concat(current_setting('fencedstore.shown', true), current_setting('fencedstore.marked', true)) <> ''"

	// requireWritableSQL fails if the session is read-only.
	requireWritableSQL = "do $$ begin if current_setting('transaction_read_only')::bool then raise read_only_sql_transaction; end if; end $$"

	// durable is a condition that is always true. It makes the transaction's commit wait
	// for the disk even where the session does not, as fencedstore.claim does.
	durable = "set_config('synchronous_commit', case when current_setting('synchronous_commit') in ('off', 'local', 'remote_write')" +
		" then 'on' else current_setting('synchronous_commit') end, true) is not null"

	// idleSQL lowers a timeout for the rest of the transaction and never raises it.
	idleSQL = "select set_config(name, case when setting::int8 = 0 or setting::int8 > $1::int8 then $1::int8::text" +
		" else setting end, true) from pg_settings where name = 'idle_in_transaction_session_timeout'"
)

// guardArgs are the parameters of guardSQL. A left of 0 means no bound.
func guardArgs(f fencedstore.Fence, left time.Duration) []any {
	return []any{encodeResource(f.Resource), f.ID, secret{[]byte(f.Holder)}, milliseconds(left)}
}

// milliseconds is a bound as a parameter: NULL when left is 0, for none.
func milliseconds(left time.Duration) any {
	if left == 0 {
		return nil
	}
	return max(left.Milliseconds(), 1)
}

// remainder is the lesser of limit and the time until ctx ends; 0 when there is no bound. The
// rest of a lease is no bound, because a healthy holder renews it.
func remainder(ctx context.Context, limit time.Duration) time.Duration {
	if deadline, ok := ctx.Deadline(); ok {
		return sooner(limit, time.Until(deadline))
	}
	return limit
}

// callerIdle is the idle timeout for a transaction of the caller's, which has no Options.
func callerIdle(ctx context.Context) time.Duration {
	if lease, known := fencedstore.Remaining(ctx); known {
		return remainder(ctx, max(lease, DefaultIdleTimeout))
	}
	return remainder(ctx, 0)
}

// leaseOver reports whether a successor may have evicted the holder.
func leaseOver(ctx context.Context) bool {
	left, known := fencedstore.Remaining(ctx)
	return known && left <= 0
}

// sooner is the lesser of two bounds, of which left may be 0 for none.
func sooner(left, d time.Duration) time.Duration {
	d = max(d, time.Millisecond)
	if left == 0 {
		return d
	}
	return min(left, d)
}

// encodeResource writes any bytes as text that Postgres can hold: valid UTF-8
// stands for itself, except that a backslash is doubled, and a NUL or a byte
// that is not valid UTF-8 becomes \xNN. No two names have the same text.
func encodeResource(name string) string {
	if utf8.ValidString(name) && !strings.ContainsAny(name, "\\\x00") {
		return name
	}
	var b strings.Builder
	for i := 0; i < len(name); {
		r, size := utf8.DecodeRuneInString(name[i:])
		switch {
		case r == '\\':
			b.WriteString(`\\`)
		case r == 0, r == utf8.RuneError && size == 1:
			b.WriteString(`\x` + hexByte(name[i]))
		default:
			b.WriteString(name[i : i+size])
		}
		i += size
	}
	return b.String()
}

func hexByte(c byte) string {
	s := strconv.FormatUint(uint64(c), 16)
	if len(s) == 1 {
		s = "0" + s
	}
	return s
}
