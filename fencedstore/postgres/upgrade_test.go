package postgres_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/txguard"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgsql"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgtest"
	"github.com/fenced-go/fenced/internal/testenv"
)

// testdata holds the SQL that each released version of fenced sends. These tests run that SQL and
// the current code on the current schema, as in a rolling upgrade.
//
// Never edit a version's folder. If a test fails, add a new SQL function to the schema and keep the
// old one. docs/internals/formats.md has the details, and says how to add a version.

// TestFreeze writes the current SQL to testdata/$FENCED_TEST_FREEZE if that variable is set. It
// never overwrites a folder.
func TestFreeze(t *testing.T) {
	t.Parallel()
	version := os.Getenv("FENCED_TEST_FREEZE")
	if version == "" {
		return
	}
	dir := filepath.Join("testdata", version)
	if err := errors.Join(os.MkdirAll("testdata", 0o755), os.Mkdir(dir, 0o755)); err != nil {
		t.Fatal(err)
	}
	for name, text := range sent() {
		if err := os.WriteFile(filepath.Join(dir, name+".sql"), []byte(text+"\n"), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

// sent returns the SQL statements of the current version that depend on the schema, by name.
func sent() map[string]string {
	var f fencedstore.Fence
	guard := func(fences, optional int) []pgsql.Statement {
		return pgsql.Guard(txguard.Fences{All: make([]fencedstore.Fence, fences), Optional: optional}, 0)
	}
	row := pgsql.Row{Table: `"account"`, KeyColumns: []string{"id"}, Key: []any{7}, Columns: []string{"balance"}}
	lookUp, lookUpResult := pgsql.LookUp([]fencedstore.Fence{f})
	texts := map[string]string{
		"can_evict": pgsql.CanEvict, "signal": pgsql.UnreachableRoles, "protected": pgsql.ProtectedTables, "same_tx": pgsql.SameTx, "check": pgsql.Catalogue, "version": pgsql.Version,
	}
	for name, st := range map[string]pgsql.Statement{
		"claim": pgsql.Claim(f, 0), "claim_many": pgsql.ClaimMany(nil), "take_over": pgsql.TakeOver(f, 0, 0), "holders": pgsql.Holders(""),
		"claim_unflushed": pgsql.ClaimUnflushed(f, 0), "claim_many_unflushed": pgsql.ClaimManyUnflushed(nil),
		"guard": guard(1, 0)[0], "guard_caller": pgsql.GuardOutsideSavepoints(txguard.Fences{All: []fencedstore.Fence{f}}, 0)[0], "guard_many": guard(2, 0)[0],
		"guard_optional_args": guard(2, 1)[0], "guard_optional": guard(2, 1)[1], "guard_optional_large": guard(100, 1)[1],
		"guard_as_login_role": guard(1, 1)[1], "guard_if_permitted": pgsql.GuardIfPermitted(txguard.Fences{All: []fencedstore.Fence{f}})[1],
		"look_up": lookUp[1], "look_up_result": lookUpResult,
		"evict": pgsql.Evict(""), "forget": pgsql.Forget(0, 0, false), "raise": pgsql.Raise(0), "marks": pgsql.Marks(nil), "once": pgsql.Once("", 0, 0),
		"protect": pgsql.Protect("", "", pgsql.Protection{}, 0), "protect_by": pgsql.ProtectBy("", "", "", pgsql.Protection{}, 0),
		"protect_by_except_inserts": pgsql.ProtectBy("", "", "", pgsql.Protection{ExemptInserts: true}, 0),
		"unprotect":                 pgsql.Unprotect("", 0), "fence_rows": pgsql.FenceRows("", 0),
		"row_claim": row.Claim(), "row_update": row.Update(), "row_upsert": row.Upsert(), "row_delete": row.Delete(),
	} {
		texts[name] = st.SQL
	}
	return texts
}

// release is a client of one version of fenced, older or current. Both methods report refusals as
// fencedstore errors.
type release interface {
	claim(ctx context.Context, f fencedstore.Fence) error
	work(ctx context.Context, f fencedstore.Fence, fn func(tx pgx.Tx) error) error
}

type today struct{ *postgres.Store }

func (r today) claim(ctx context.Context, f fencedstore.Fence) error { return r.Claim(ctx, f) }

func (r today) work(ctx context.Context, f fencedstore.Fence, fn func(tx pgx.Tx) error) error {
	return r.InTx(ctx, f, fn)
}

// frozen replays the SQL of an older version of fenced. It hard-codes arguments, SQLSTATEs and
// error details, so that changes to the current code cannot affect it.
type frozen struct {
	testing.TB
	*pgxpool.Pool
	texts testenv.Release
	guard string // the name of the guard statement to use
}

func (r frozen) text(name string) string {
	r.Helper()
	return r.texts.Text(r, name)
}

// eachRelease runs test for each older version of fenced that has the statements named in needs.
func eachRelease(t *testing.T, test func(*testing.T, testenv.Release), needs ...string) {
	t.Helper()
	releases := slices.DeleteFunc(testenv.Releases(t, "testdata"), func(r testenv.Release) bool {
		return slices.ContainsFunc(needs, func(name string) bool { return !r.Has(name) })
	})
	if len(releases) == 0 {
		t.Fatalf("no release has %v", needs)
	}
	for _, r := range releases {
		t.Run(r.String(), func(t *testing.T) {
			t.Parallel()
			test(t, r)
		})
	}
}

func (r frozen) scan(name string, args []any, dest ...any) {
	r.Helper()
	if err := r.QueryRow(r.Context(), r.text(name), args...).Scan(dest...); err != nil {
		r.Fatalf("%s: %v", name, err)
	}
}

func (r frozen) claim(ctx context.Context, f fencedstore.Fence) error {
	_, err := r.Exec(ctx, r.text("claim"), f.Resource, f.ID, []byte(f.Holder), pgtest.Within.Milliseconds())
	return r.refused(f, err)
}

func (r frozen) work(ctx context.Context, f fencedstore.Fence, fn func(tx pgx.Tx) error) error {
	args := []any{f.Resource, f.ID, []byte(f.Holder), pgtest.Within.Milliseconds()}
	if r.guard == "guard_many" {
		args = []any{`{"` + f.Resource + `"}`, fmt.Sprintf(`{"%d"}`, f.ID), fmt.Sprintf(`{"\\x%x"}`, f.Holder), nil}
	}
	return pgx.BeginFunc(ctx, r.Pool, func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, r.text(r.guard), args...); err != nil {
			return r.refused(f, err)
		}
		return fn(tx)
	})
}

func (r frozen) refused(f fencedstore.Fence, err error) error {
	var pg *pgconn.PgError
	if !errors.As(err, &pg) {
		return err
	}
	newest, _ := strconv.ParseInt(pg.Detail, 10, 64)
	switch pg.Code {
	case "ZF001":
		return &fencedstore.StaleError{Fence: f, Newest: newest}
	case "ZF002":
		return &fencedstore.FenceReusedError{Fence: f}
	case "ZF003":
		return &fencedstore.NotClaimedError{Fence: f, Newest: newest}
	}
	return err
}

func TestReleasesExcludeEachOthersHolders(t *testing.T) {
	t.Parallel()
	eachRelease(t, excludeHolders)
}

func excludeHolders(t *testing.T, texts testenv.Release) {
	t.Helper()
	s, pool := pgtest.SetUp(t)
	now := today{pgtest.NewStore(t, pool, &postgres.Options{LockTimeout: pgtest.Within})}
	id := int64(0)
	for _, guard := range []string{"guard", "guard_caller", "guard_many"} {
		old := frozen{t, pool, texts, guard}
		for _, who := range [][2]release{{old, now}, {now, old}} {
			one, other := who[0], who[1]
			id += 2
			first, next := pgtest.NewFence("r", id), pgtest.NewFence("r", id+1)
			what := fmt.Sprintf("%s, %T first", guard, one)
			if err := one.claim(t.Context(), first); err != nil {
				t.Fatalf("%s: claim: %v", what, err)
			}
			if err := other.work(t.Context(), first, pgtest.Noop); err != nil {
				t.Errorf("%s: work under a claim of another release: %v", what, err)
			}
			claimed := make(chan error, 1)
			err := one.work(t.Context(), first, func(tx pgx.Tx) error {
				go func() { claimed <- other.claim(t.Context(), next) }()
				pgtest.UntilWaiting(t, pool)
				_, err := tx.Exec(t.Context(), pgtest.UpsertSQL, []byte("k"), []byte(what))
				return err
			})
			if err := errors.Join(err, <-claimed); err != nil || pgtest.Value(t, pool, "k") != what {
				t.Errorf("%s: a claim and the work that it has to wait for: %v", what, err)
			}
			refuses(t, what, one, first, next)
			refuses(t, what, other, first, next)
		}
	}
	if err := s.Claim(t.Context(), pgtest.NewFence("r", id)); !errors.Is(err, fencedstore.ErrStale) {
		t.Errorf("in the end: %v", err)
	}
}

// refuses checks that r rejects stale, reused and unclaimed fences, each with the right error. Only
// the newest fence must pass.
func refuses(t *testing.T, what string, r release, old, next fencedstore.Fence) {
	t.Helper()
	for _, err := range []error{r.claim(t.Context(), old), r.work(t.Context(), old, pgtest.Noop)} {
		var stale *fencedstore.StaleError
		if !errors.As(err, &stale) || stale.Newest != next.ID {
			t.Errorf("%s: %T with an old fence: %v, want that it is stale, and %d the newest", what, r, err, next.ID)
		}
	}
	for want, f := range map[error]fencedstore.Fence{
		fencedstore.ErrFenceReused: pgtest.NewFence("r", next.ID), fencedstore.ErrNotClaimed: pgtest.NewFence("r", next.ID+1), nil: next,
	} {
		if err := r.work(t.Context(), f, pgtest.Noop); !errors.Is(err, want) {
			t.Errorf("%s: %T with fence %d: %v, want %v", what, r, f.ID, err, want)
		}
	}
}

func TestRowsAreSharedByReleases(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	eachRelease(t, shareRows)
}

func shareRows(t *testing.T, texts testenv.Release) {
	t.Helper()
	rows, pool := pgtest.SetUpAccounts(t)
	old := frozen{t, pool, texts, ""}
	for i, name := range []string{"row_claim", "row_update", "row_upsert", "row_delete"} {
		first, next, last := pgtest.NewFence("account/1", int64(3*i+1)), pgtest.NewFence("account/1", int64(3*i+2)), pgtest.NewFence("account/1", int64(3*i+3))
		write := func(f fencedstore.Fence) error {
			args := []any{f.ID, []byte(f.Holder), 1}
			if name == "row_update" || name == "row_upsert" {
				args = append(args, 70)
			}
			_, err := pool.Exec(t.Context(), old.text(name), args...)
			return old.refused(f, err)
		}
		if err := write(first); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		if _, err := rows.Upsert(t.Context(), next, pgtest.Balance(80), 1); err != nil {
			t.Errorf("after %s: %v", name, err)
		}
		if err := write(first); !errors.Is(err, fencedstore.ErrStale) {
			t.Errorf("%s with an old fence: %v", name, err)
		}
		if err := write(last); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		if err := rows.Claim(t.Context(), next, 1); !errors.Is(err, fencedstore.ErrStale) {
			t.Errorf("after %s, with an old fence: %v", name, err)
		}
	}
}

func TestTableProtectedByAnotherReleaseLetsInWhoShowsAFence(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	eachRelease(t, shareProtectedTable)
}

func shareProtectedTable(t *testing.T, texts testenv.Release) {
	t.Helper()
	s, pool := pgtest.SetUp(t)
	old := frozen{t, pool, texts, "guard"}
	f := pgtest.Claim(t, s, "r/a", 1)
	pgtest.MustScript(t, pool, "create table stock (shelf text, n int); insert into stock values ('a', 0)")
	protections := map[string][]any{
		"protect":    {"stock", f.Resource, false, false, 5000},
		"protect_by": {"stock", "shelf", "r/", false, false, 5000},
	}
	if texts.Has("protect_by_except_inserts") {
		protections["protect_by_except_inserts"] = protections["protect_by"]
	}
	for name, args := range protections {
		if _, err := pool.Exec(t.Context(), old.text(name), args...); err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		write := func(tx pgx.Tx) error {
			_, err := tx.Exec(t.Context(), "update stock set n = n + 1")
			return err
		}
		for _, r := range []release{old, today{s}} {
			if err := r.work(t.Context(), f, write); err != nil {
				t.Errorf("%s, %T: %v", name, r, err)
			}
		}
		if err := pgx.BeginFunc(t.Context(), pool, write); err == nil {
			t.Errorf("%s: a write without a fence was let in", name)
		}
		if _, err := pool.Exec(t.Context(), old.text("unprotect"), "stock", 5000); err != nil {
			t.Errorf("after %s: %v", name, err)
		}
		if err := pgx.BeginFunc(t.Context(), pool, write); err != nil {
			t.Errorf("%s was not undone: %v", name, err)
		}
	}
}

func TestWorkDoneOnceIsDoneForEveryRelease(t *testing.T) {
	t.Parallel()
	eachRelease(t, shareOnce)
}

func shareOnce(t *testing.T, texts testenv.Release) {
	t.Helper()
	_, pool := pgtest.SetUp(t)
	old := func(key string) (first bool, err error) {
		err = pool.QueryRow(t.Context(), frozen{t, pool, texts, ""}.text("once"), key, nil, nil).Scan(&first)
		return first, err
	}
	now := func(key string) (bool, error) { return postgres.RunOnce(t.Context(), pool, key, pgtest.Noop) }
	for key, calls := range map[string][]func(string) (bool, error){"old first": {old, now}, "new first": {now, old}} {
		for i, call := range calls {
			if ran, err := call(key); err != nil || ran != (i == 0) {
				t.Errorf("%s, call %d: ran %v, %v", key, i+1, ran, err)
			}
		}
	}
}

func TestOtherStatementsOfEachReleaseWork(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	eachRelease(t, runOtherStatements)
}

func runOtherStatements(t *testing.T, texts testenv.Release) {
	t.Helper()
	s, pool := pgtest.SetUp(t)
	pgtest.Claim(t, s, "r", 1)
	pgtest.MustScript(t, pool, "create table account (id int primary key, balance int)")
	pgtest.MustScript(t, pool, "update fencedstore.fence set claimed_at = now() - interval '1 day'")
	old := frozen{t, pool, texts, ""}
	one := func(name string, args ...any) any {
		rows, err := pool.Query(t.Context(), old.text(name), args...)
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		answer, err := pgx.CollectExactlyOneRow(rows, func(row pgx.CollectableRow) (any, error) {
			values, err := row.Values()
			return values[0], err
		})
		if err != nil {
			t.Errorf("%s: %v", name, err)
		}
		return answer
	}
	one("holders", "r")
	one("evict", "r")
	one("fence_rows", "account", 5000)
	if n := one("forget", time.Hour.Seconds()*2, 1000, true); n != int64(1) {
		t.Errorf("forget: %v, want 1", n)
	}
	var role string
	var readOnly, schema, usage bool
	var functions, executable []string
	needed := []string{"version", "claim", "guard", "guard_many", "holders"}
	if texts.Number == 1 {
		old.scan("check", nil, &role, &readOnly, &schema, &usage, &functions, &executable)
	} else { // releases after the first read the function names as text
		var all, granted string
		old.scan("check", nil, &role, &readOnly, &schema, &usage, &all, &granted)
		functions, executable = strings.Fields(all), strings.Fields(granted)
		needed = append(needed, "claim_many", "take_over", "evict_older", "terminate")
	}
	for _, name := range needed {
		if !slices.Contains(executable, name) {
			t.Errorf("the release misses the function %s in %v", name, functions)
		}
	}
}

func (r frozen) decode(name string, result any, args ...any) {
	r.Helper()
	var text string
	r.scan(name, args, &text)
	if err := json.Unmarshal([]byte(text), result); err != nil {
		r.Fatalf("%s: %v", name, err)
	}
}

// frozenArrays encodes the resources, IDs and holders of fs as array literals, as past versions do.
func frozenArrays(fs ...fencedstore.Fence) []any {
	var resources, ids, holders []string
	for _, f := range fs {
		resources = append(resources, `"`+f.Resource+`"`)
		ids = append(ids, fmt.Sprintf(`"%d"`, f.ID))
		holders = append(holders, fmt.Sprintf(`"\\x%x"`, f.Holder))
	}
	literal := func(items []string) string { return "{" + strings.Join(items, ",") + "}" }
	return []any{literal(resources), literal(ids), literal(holders)}
}

func TestGroupClaimOfEachReleaseCounts(t *testing.T) {
	t.Parallel()
	eachRelease(t, claimGroup, "claim_many")
}

func claimGroup(t *testing.T, texts testenv.Release) {
	t.Helper()
	s, pool := pgtest.SetUp(t)
	first, newer, next := pgtest.Claim(t, s, "r", 1), pgtest.Claim(t, s, "other", 5), pgtest.NewFence("r", 2)
	var skipped []int
	frozen{t, pool, texts, ""}.decode("claim_many", &skipped, frozenArrays(next, pgtest.NewFence("other", 4))...)
	if !slices.Equal(skipped, []int{2}) {
		t.Errorf("got the skipped positions %v, want 2", skipped)
	}
	refuses(t, "after a group claim", today{s}, first, next)
	if err := s.InTx(t.Context(), newer, pgtest.Noop); err != nil {
		t.Errorf("after a skipped claim: %v", err)
	}
}

func TestUnflushedClaimsOfEachReleaseCount(t *testing.T) {
	t.Parallel()
	eachRelease(t, claimUnflushed, "claim_unflushed")
}

func claimUnflushed(t *testing.T, texts testenv.Release) {
	t.Helper()
	s, pool := pgtest.SetUp(t)
	old := frozen{t, pool, texts, ""}
	first, second, third := pgtest.Claim(t, s, "r", 1), pgtest.NewFence("r", 2), pgtest.NewFence("r", 3)
	old.scan("claim_unflushed", []any{second.Resource, second.ID, []byte(second.Holder), pgtest.Within.Milliseconds()}, nil)
	refuses(t, "after an unflushed claim", today{s}, first, second)
	old.scan("claim_many_unflushed", frozenArrays(third), nil)
	refuses(t, "after an unflushed group claim", today{s}, second, third)
}

func TestEachReleaseSeesAndEvictsAHolderOfToday(t *testing.T) {
	t.Parallel()
	eachRelease(t, seeAndEvict, "take_over")
}

func seeAndEvict(t *testing.T, texts testenv.Release) {
	t.Helper()
	s, pool := pgtest.SetUp(t)
	old, first, next := frozen{t, pool, texts, ""}, pgtest.Claim(t, s, "r", 1), pgtest.NewFence("r", 2)
	err := s.InTx(t.Context(), first, func(tx pgx.Tx) error {
		pids := []uint32{tx.Conn().PgConn().PID()}
		var busy struct{ PIDs []uint32 }
		old.decode("holders", &busy, "r")
		if !slices.Equal(busy.PIDs, pids) {
			t.Errorf("holders: got %v, want %v", busy.PIDs, pids)
		}
		var mark struct {
			ID        int64
			ClaimedAt time.Time `json:"claimed_at"`
			Sessions  []struct{ PID uint32 }
		}
		old.decode("marks", &mark, `{"r"}`)
		if mark.ID != first.ID || mark.ClaimedAt.IsZero() || len(mark.Sessions) != 1 || mark.Sessions[0].PID != pids[0] {
			t.Errorf("marks: got %+v, want fence %d with the session %v", mark, first.ID, pids)
		}
		var result struct {
			Claimed bool
			Older   int64
			Evicted []uint32
		}
		old.decode("take_over", &result, next.Resource, next.ID, []byte(next.Holder), pgtest.Within.Milliseconds(), nil)
		if !result.Claimed || result.Older != first.ID || !slices.Equal(result.Evicted, pids) {
			t.Errorf("take_over: got %+v, want a claim that evicts %v of fence %d", result, pids, first.ID)
		}
		return nil
	})
	if err == nil {
		t.Error("the evicted transaction committed")
	}
	refuses(t, "after a takeover", today{s}, first, next)
}

// Older versions skip an unclaimed fence by catching the error of fencedstore.guard. They match on
// SQLSTATEs and on one error message, so those must never change.
func TestOptionalGuardOfEachReleaseSkipsOnlyUnclaimedFences(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	for _, block := range []string{"guard_optional", "guard_optional_large", "guard_as_login_role", "guard_if_permitted"} {
		t.Run(block, func(t *testing.T) {
			t.Parallel()
			eachRelease(t, func(t *testing.T, texts testenv.Release) {
				t.Helper()
				guardOptional(t, texts, block)
			}, block)
		})
	}
}

func guardOptional(t *testing.T, texts testenv.Release, block string) {
	t.Helper()
	s, pool := pgtest.SetUp(t)
	old := frozen{t, pool, texts, ""}
	var raised int64
	old.scan("raise", []any{10}, &raised) // fences up to 10 are now stale for all resources
	inner, outer := pgtest.Claim(t, s, "inner", 20), pgtest.Claim(t, s, "outer", 20)
	for name, c := range map[string]struct {
		required, optional fencedstore.Fence
		want               error
	}{
		"claimed":             {inner, outer, nil},
		"not claimed":         {inner, pgtest.NewFence("unknown", 20), nil},
		"below the floor":     {inner, pgtest.NewFence("unknown", 5), nil},
		"stale":               {inner, pgtest.NewFence("outer", 19), fencedstore.ErrStale},
		"required, unclaimed": {pgtest.NewFence("unknown", 20), outer, fencedstore.ErrNotClaimed},
		"required, too low":   {pgtest.NewFence("unknown", 5), outer, fencedstore.ErrStale},
	} {
		var guarded bool
		err := pgx.BeginFunc(t.Context(), pool, func(tx pgx.Tx) error {
			b := &pgx.Batch{}
			b.Queue(old.text("guard_optional_args"), append(frozenArrays(c.required, c.optional), nil, 1)...)
			b.Queue(old.text(block))
			b.Queue(old.text("same_tx")).QueryRow(func(row pgx.Row) error { return row.Scan(&guarded) })
			return tx.SendBatch(t.Context(), b).Close()
		})
		if err = old.refused(c.optional, err); !errors.Is(err, c.want) || guarded != (c.want == nil) {
			t.Errorf("%s: got %v, guarded: %v, want %v", name, err, guarded, c.want)
		}
	}
}

func TestLookUpOfEachReleaseFindsTheClaimsOfToday(t *testing.T) {
	t.Parallel()
	eachRelease(t, lookUpClaims, "look_up")
}

func lookUpClaims(t *testing.T, texts testenv.Release) {
	t.Helper()
	s, pool := pgtest.SetUp(t)
	old := frozen{t, pool, texts, ""}
	old.scan("raise", []any{10}, nil) // fences up to 10 are now stale for all resources
	claimed := pgtest.Claim(t, s, "r", 20)
	stale := pgtest.NewFence("r", 19)
	unclaimed := pgtest.NewFence("r", 21)
	belowFloor := pgtest.NewFence("unknown", 5)

	var got string
	b := &pgx.Batch{}
	b.Queue(old.text("guard_optional_args"), append(frozenArrays(claimed, stale, unclaimed, belowFloor), nil, 4)...)
	b.Queue(old.text("look_up"))
	b.Queue(old.text("look_up_result")).QueryRow(func(row pgx.Row) error { return row.Scan(&got) })
	err := pool.SendBatch(t.Context(), b).Close()
	if want := "[true,true,false,false]"; got != want || err != nil {
		t.Errorf("got %s, %v; want %s", got, err, want)
	}
}

func TestChecksOfEachReleaseUnderstandTheSchema(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	eachRelease(t, checkSchemaAsRelease, "protected")
}

func checkSchemaAsRelease(t *testing.T, texts testenv.Release) {
	t.Helper()
	_, pool := pgtest.SetUp(t)
	old := frozen{t, pool, texts, ""}
	var version int
	old.scan("version", nil, &version)
	if version < 6 {
		t.Errorf("got schema %d, want at least 6", version)
	}
	var owner, unreachable string
	var mayTerminate bool
	old.scan("signal", nil, &owner, &mayTerminate, &unreachable)
	if owner == "" || !mayTerminate {
		t.Errorf("signal: got the owner %q, who may end sessions: %v; want an owner who may", owner, mayTerminate)
	}
	if texts.Has("can_evict") {
		var canEvict string
		old.scan("can_evict", nil, &canEvict)
		if want := strconv.FormatBool(unreachable == ""); canEvict != want {
			t.Errorf("can_evict: got %s, want %s", canEvict, want)
		}
	}
	pgtest.MustScript(t, pool, "create table stock (shelf text)")
	for statement, wantTrial := range map[string]bool{
		"select fencedstore.protect('stock', 'r')":                 false,
		"select fencedstore.protect('stock', 'r', p_warn => true)": true,
		"select fencedstore.protect_by('stock', 'shelf', 'r/')":    false,
	} {
		pgtest.MustScript(t, pool, statement)
		var name string
		var onTrial, disabled, removable, exempt bool
		columns := []any{&name, &onTrial, &disabled, &removable}
		if texts.Number >= 3 {
			columns = append(columns, &exempt)
		}
		old.scan("protected", nil, columns...)
		if name != "stock" || onTrial != wantTrial || disabled || exempt {
			t.Errorf("after %s: got %s, on trial: %v, disabled: %v, exempt: %v; want stock, %v, false, false",
				statement, name, onTrial, disabled, exempt, wantTrial)
		}
		pgtest.MustScript(t, pool, "select fencedstore.unprotect('stock')")
	}
}
