package main

import (
	"context"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"
)

func (f *fleet) testFrozenTarget(t *testing.T) {
	tenant := f.newTenant(t, "A")
	newestFence := func() int64 {
		status, err := f.healthy.locker.Inspect(t.Context(), "account/"+tenant)
		check(t, err)
		return status.Newest
	}
	before := newestFence()
	mover := f.newReplica(t)
	f.servers["C"].Pause(t)
	defer f.servers["C"].Resume(t)

	ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer cancel()
	wantError(t, mover.move(ctx, tenant, "C"), context.DeadlineExceeded)
	if newestFence() != before {
		t.Error("the mover has locked the tenant while it waited for a frozen shard")
	}
}

// A version is above the fences of a new lock name if the tenant has left a shard after fenced raise.
func (f *fleet) testHighVersion(t *testing.T) {
	ctx := t.Context()
	tenant := f.newTenant(t, "A")
	version := time.Now().Add(time.Hour).UnixMicro()
	_, err := f.healthy.pools["A"].Exec(ctx, "UPDATE placement SET version = $2 WHERE tenant = $1", tenant, version)
	check(t, err)
	check(t, f.healthy.publish(ctx, tenant, "A", version))

	check(t, f.healthy.move(ctx, tenant, "B"))
	f.wantBooks(t, tenant, books{shard: "B", balance: 100})
}

// reopenOnA runs the two statements that the page gives for a restore.
func (f *fleet) reopenOnA(t *testing.T, tenant string) {
	t.Helper()
	page, err := os.ReadFile("README.md")
	check(t, err)
	statements := regexp.MustCompile("(?m)^UPDATE .*").FindAllString(strings.ReplaceAll(string(page), "north", tenant), -1)
	if len(statements) != 2 {
		t.Fatalf("the page has the statements %q, want two", statements)
	}
	var version int64
	check(t, f.healthy.pools["A"].QueryRow(t.Context(), statements[0]).Scan(&version))
	_, err = f.healthy.directory.Exec(t.Context(), strings.ReplaceAll(statements[1], "VERSION", strconv.FormatInt(version, 10)))
	check(t, err)
}

func (f *fleet) testRestoredShard(t *testing.T) {
	ctx := t.Context()
	tenant := f.newTenant(t, "A")
	check(t, f.healthy.move(ctx, tenant, "B"))
	_, err := f.healthy.pools["B"].Exec(ctx, "DELETE FROM placement WHERE tenant = $1", tenant)
	check(t, err)
	wantError(t, f.healthy.deposit(ctx, tenant, "key", 1), errMissing)
	wantError(t, f.healthy.purge(ctx, tenant, "A"), errMissing)
	wantError(t, f.healthy.add(ctx, tenant, "B"), errTenantExists)

	f.reopenOnA(t, tenant)
	check(t, f.healthy.deposit(ctx, tenant, "key", 1))
	check(t, f.healthy.move(ctx, tenant, "B"))
	f.wantBooks(t, tenant, books{shard: "B", balance: 101})
}

func (f *fleet) testRestoredDirectory(t *testing.T) {
	ctx := t.Context()
	tenant := f.newTenant(t, "A")
	restore := func() {
		_, err := f.healthy.directory.Exec(ctx, "UPDATE directory SET shard = 'A', version = 0 WHERE tenant = $1", tenant)
		check(t, err)
	}
	want := rival{"B", "C", "deposit"}.run(t, f, tenant)
	restore()
	want.shard = "C"
	f.wantBooks(t, tenant, want)

	check(t, f.healthy.move(ctx, tenant, "A"))
	restore()
	wantError(t, f.healthy.deposit(ctx, tenant, "key", 1), errMissing)
	f.reopenOnA(t, tenant)
	want.shard = "A"
	f.wantBooks(t, tenant, want)
}
