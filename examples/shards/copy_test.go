package main

import (
	"sync/atomic"
	"testing"
)

func (f *fleet) testCopy(t *testing.T) {
	ctx := t.Context()
	const tenant = `o'brien, "é" \ (co)`
	check(t, f.healthy.add(ctx, tenant, "A"))
	check(t, f.healthy.move(ctx, tenant, "B")) // without any rows
	keys := []string{"", "NULL", " a,b ", `{"\"}`, "(\n)"}
	depositAll := func() {
		for _, key := range keys {
			check(t, f.healthy.deposit(ctx, tenant, key, 1<<53+1))
		}
	}
	depositAll()
	check(t, f.healthy.bill(ctx, tenant))
	neighbour := f.newTenant(t, "B")

	check(t, f.healthy.move(ctx, tenant, "C"))
	check(t, f.healthy.purge(ctx, tenant, "B"))
	depositAll() // does nothing if the keys have moved unchanged
	f.wantBooks(t, tenant, books{shard: "C", balance: int64(len(keys)) * (1<<53 + 1), invoices: 1})
	f.wantBooks(t, neighbour, books{shard: "B", balance: 100})
	for _, table := range tables {
		var left int
		check(t, f.healthy.pools["B"].QueryRow(ctx, "SELECT count(*) FROM "+table+" WHERE tenant = $1", tenant).Scan(&left))
		if left != 0 {
			t.Errorf("purge has left %d rows in %s", left, table)
		}
	}
}

func (f *fleet) testAlteredCopy(t *testing.T) {
	const addTime = "ALTER TABLE invoice ADD x timestamptz DEFAULT now()"
	for name, c := range map[string]struct {
		onA, onB   string
		settingOfA string
		want       error
	}{
		"a trigger": {
			onB: `CREATE FUNCTION take_fee() RETURNS trigger LANGUAGE plpgsql AS
				'BEGIN UPDATE account SET balance = balance - 1 WHERE tenant = NEW.tenant; RETURN NEW; END';
				CREATE TRIGGER take_fee AFTER INSERT ON invoice FOR EACH ROW EXECUTE FUNCTION take_fee()`,
			want: errCopyDiffers,
		},
		"another order of columns": {
			onA:  "ALTER TABLE invoice ADD x int DEFAULT 1, ADD y int DEFAULT 2",
			onB:  "ALTER TABLE invoice ADD y int, ADD x int",
			want: errCopyDiffers,
		},
		"another date style": {settingOfA: "&datestyle=SQL,DMY", want: errCopyDiffers},
		"another time zone":  {onA: addTime, onB: addTime, settingOfA: "&timezone=Asia/Tokyo"},
	} {
		t.Run(name, func(t *testing.T) {
			tenant := f.newTenant(t, "A")
			check(t, f.healthy.bill(t.Context(), tenant))
			for name, change := range map[string]string{"A": c.onA, "B": c.onB} {
				f.servers[name].Do(t, "postgres", change)
				defer f.servers[name].Do(t, "postgres",
					"ALTER TABLE invoice DROP IF EXISTS x, DROP IF EXISTS y; DROP FUNCTION IF EXISTS take_fee CASCADE")
			}
			mover := f.newReplica(t)
			a, err := newShard("A", newPool(t, f.urls["A"]+c.settingOfA, new(atomic.Int64)))
			check(t, err)
			mover.shards["A"] = a

			wantError(t, mover.move(t.Context(), tenant, "B"), c.want)
			want := books{shard: "A", balance: 100, invoices: 1}
			if c.want == nil {
				want.shard = "B"
			}
			f.wantBooks(t, tenant, want)
		})
	}
}
