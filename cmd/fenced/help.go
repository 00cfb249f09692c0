package main

// The texts of --help. docs/command.md has the common cases, and leaves the others to these.

const runHelp = `Acquire the lock NAME, claim its fence, run the command, and release the lock when
the command and its background processes have ended.

Flags go before the --; all that follows it belongs to the command. The command gets
FENCED_FENCE and FENCED_FENCE_ID, and with --once FENCED_ONCE_KEY.

With --postgres, psql and other libpq clients are fenced on protected tables. With
--mysql, only Go programs that use the fence are; the mysql client is not. If the
lock is lost, the command and all that it has started are ended.

Exits with the command's status, or 75 if the lock is held, 76 if it was lost, 124
after --max-hold, 125 on fenced's own errors, and 126 or 127 if the command cannot
be started.

For signals, daemons and the records of --once, read cmd/fenced/doc.go in fenced's source.`

const runsHelp = `Show each job's last success, and the newest attempt of every --once key that is not done.
Another key's success does not hide a failed key. Of the runs without --once, the newest
failure since the last success is shown. A run that is still at work is no failure, and
neither is the key that it retries.

With --max-age, a failed key that you give up stops alerting after that time.

PREFIX is the beginning of a name, not a pattern. A job whose records have expired is not
listed, and any other job with the prefix hides that it is missing. A job with a record
that cannot be read is left out, and runs then exits with 1.

runs reads only Redis, where it needs the right +scan.`

const rehearseHelp = `Play failures on your own servers. Use the addresses, roles and --ttl of your services.
Only scratch names are touched, and no server is stopped, flushed or configured.

The database must be Postgres. Without --postgres, a store in memory checks the fences.
--mysql is refused; to rehearse Redis alone, write FENCED_MYSQL= fenced rehearse.

The scenarios, and what must follow:

  paused-holder     The holder's connections send nothing. A successor gets the lock
                    after the lease, and the holder's write is refused.
  hung-transaction  The same inside a transaction, with --postgres. The successor gets
                    past the transaction within 5 s, and the holder cannot commit.
  forced-release    A holder that keeps renewing is released by force. Its write is refused.
  lost-lock         The lock and its counter are deleted. After a successor's claim, the
                    holder's write is refused.
  lost-reply        The replies to an acquire, a claim and a commit are lost. The holder
                    gets its lock, and the commit's outcome is unknown.
  counter-behind    The mark is raised above the counter. The next fence is above the mark.

With --watch, hold a canary lock and run small jobs while you trigger a failover or a
restart. These verdicts follow at the end, also after Ctrl-C:

  jobs      How many ran, and their longest outage. Fails if none can run at the end.
  lock      Whether the canary survived. A loss costs work but no guarded data, and is
            only a warning.
  claims    Fails if Postgres has lost a confirmed claim, as a promoted asynchronous
            standby can. A fenced raise during the watch hides that, and gives a warning.
  ttl       The TTL that outlasts the longest outage of Redis. Warns if --ttl is lower, if
            fenced run would have ended its job, or if the canary was lost.

Both modes first warn of settings that the command gets past, but a service would not:

  pooler    A pooler shares sessions, and cannot serve the default_query_exec_mode of the
            Postgres address.
  address   The Postgres address has several hosts and no connect_timeout. The command
            itself uses 5 s.
  eviction  Redis evicts keys. Only a user with +info sees that, so also run fenced check
            as an operator.

Exits with 1 if a line is failed or unknown, or if the rehearsal could not start. Unknown
means that an error prevented the check. Otherwise exits with 0, or with 128 + the signal
after Ctrl-C, TERM or HUP.`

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

In Postgres, raise waits up to a minute for guarded transactions. It then rewrites all
marks, which takes minutes for millions of them. Claims and guarded writes wait for both
steps. If raise fails with 55P03, look for pg_dump, and in pg_prepared_xacts. In MySQL,
raise rewrites 1,000 marks at a time, and waits as long as innodb_lock_wait_timeout allows.

raise resets the age of every mark, so run fenced forget before it, and not after it.

If your fences count from 1 instead of coming from a clock, raise fails; in Postgres, with
ZF006. Pass an ID above all that were issued, as in --to 5000, or in SQL
fencedstore.raise(5000). If you have both kinds of fence, do the same, and then acquire and
release each clock-based resource once. Clock-based resources that the backup lacks stay
uncovered.

To move a Postgres database by logical replication, publish all tables, as docs/postgres.md
shows. That needs no raise. If you publish only some tables, add fencedstore.once, or work
that was done once is done again. In that case, run fenced migrate up on the subscriber before
you subscribe, and fenced raise before the subscriber takes over.

Tables in row mode and other stores need further steps: see docs/operating.md.`
