package sabotage_test

// promises are mutations that test/programs must detect. Each breaks one of the five numbered
// guarantees in test/programs/promises_test.go.
var promises = []sabotage{
	{
		name:   "promise 1: a dropped guard becomes pending",
		file:   "fencedstore/internal/txguard/tracker.go",
		text:   "g.status == held && g.inSavepoint",
		by:     "g.status == held && false",
		caught: []catch{{programsPkg, "TestPrograms/pgx"}},
	},
	{
		name:   "promise 2: a late MySQL fence is compared with the snapshot",
		file:   "fencedstore/mysql/late.go",
		text:   "t.lateRequired = append(t.lateRequired, required...)",
		caught: []catch{{programsPkg, "TestPrograms/mysql"}},
	},
	{
		name:   "promise 3: a lost reply to COMMIT is unknown",
		file:   "fencedstore/postgres/internal/dialect/tx.go",
		text:   "return true, err",
		by:     "return false, err",
		caught: []catch{{programsPkg, "TestPrograms/pq"}},
	},
	{
		name:   "promise 3: a failed transaction of pgdriver is no success",
		file:   "fencedstore/postgres/internal/dialect/tx.go",
		text:   "if !t.maybeFailed && ",
		by:     "if ",
		caught: []catch{{programsPkg, "TestPrograms/pgdriver"}},
	},
	{
		name:   "promise 4: a batch that begins takes no snapshot",
		file:   "fencedstore/postgres/internal/pgxtx/repo_tx.go",
		text:   "set local fencedstore.sent = on",
		by:     "select 1",
		caught: []catch{{programsPkg, "TestPrograms/repo"}},
	},
	{
		name:   "promise 5: a MySQL guard gives its named locks back",
		file:   "fencedstore/mysql/tx.go",
		text:   "slices.Chunk(t.tags, ",
		by:     "slices.Chunk(t.tags[:0], ",
		caught: []catch{{programsPkg, "TestPrograms/mysql"}},
	},
	{
		name:   "promise 5: a batch gives its connection back",
		file:   "fencedstore/postgres/internal/pgxtx/results.go",
		text:   "\tr.conn.Release()\n",
		caught: []catch{{programsPkg, "TestPrograms/repo"}},
	},
}
