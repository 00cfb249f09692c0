package main

// The texts of --help. docs/command.md has the common cases, and leaves the others to these.

const releaseHelp = `Take a lock away from a holder that hangs. fenced status shows the holder's fence ID.

The database of --postgres or --mysql refuses the old holder at once. Other stores keep
accepting its writes until a successor has claimed. The holder learns of the loss at its
next renewal.

A job of fenced run is ended before the lock is freed, unless you pass --now.`

const evictHelp = `End the database sessions that block a claim of NAME.

A lock's claim evicts older holders by itself, if its role has the grant. A claim that is
made without a lock evicts nobody. It returns a BusyError that names the sessions.

In Postgres, a prepared transaction has no session. End it with COMMIT PREPARED or
ROLLBACK PREPARED; BusyError.Prepared names it.`

const raiseHelp = `Make all issued fences stale. Run this after a restore of the database, or a failover that
may have lost commits, before the services reconnect. Every mark rises to an hour above
the clock or the newest mark, whichever is higher.

In Postgres, raise waits up to a minute for guarded transactions. If it then fails with
55P03, look for pg_dump, and in pg_prepared_xacts. In MySQL, it waits as long as
innodb_lock_wait_timeout allows.

If your fences count from 1 instead of coming from a clock, raise fails; in Postgres, with
ZF006. Pass an ID above all that were issued, as in --to 5000, or in SQL
fencedstore.raise(5000). If you have both kinds of fence, do the same, and then acquire and
release each clock-based resource once. Clock-based resources that the backup lacks stay
uncovered.

With logical replication in Postgres, leave the schema fencedstore out of publications.
Run fenced migrate up and fenced raise on a subscriber before it takes over.

Tables in row mode and other stores need further steps: see docs/operating.md.`
