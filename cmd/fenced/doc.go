// Command fenced runs a command under a fenced lock, and inspects and repairs locks and marks.
// docs/command.md teaches the common uses, and "fenced COMMAND --help" lists the flags. This is the
// reference for the rest.
//
// # Addresses
//
// --redis takes these forms:
//
//	host:6379                                one server, or any node of a Cluster
//	redis://user:password@host:6379/0        the same; also valkey://
//	rediss://host:6380                       TLS; see --redis-ca, --redis-cert, --redis-key
//	a:6379?addr=b:6379&addr=c:6379           several nodes of a Cluster
//	a:26379?master_name=main&addr=b:26379    Sentinel
//	a:6379,b:6379,c:6379                     a quorum, with --quorum
//
// With Sentinel, a password before the host is that of the sentinels, and &password= gives that of
// Redis. With a quorum, --ttl, --quorum-persist and --quorum-lossy must match the options of your
// services.
//
// --postgres takes key=value pairs or a URL, also a URL of SQLAlchemy or JDBC. In the password of
// any URL, write / as %2F, and for Redis a space as %20.
//
// --mysql takes the place of --postgres in every command except grants and rehearse, but only Redis
// then remembers a key of --once. Its account needs the grants of a service, and DELETE for forget.
// It takes a URL, or a DSN of the Go driver with the password as it is:
//
//	mysql://user:password@host/billing
//	mysql://user@localhost/billing?socket=/run/mysqld/mysqld.sock
//	user:password@tcp(host:3306)/billing
//	user@unix(/run/mysqld/mysqld.sock)/billing
//
// The scheme can also be mariadb://, or one of Rails, SQLAlchemy and JDBC. The usual settings of
// other clients, such as reconnect and connection_limit, are ignored. All other settings go to the
// driver, which sets those that it does not know as session variables. Connecting may take 5 s, or
// as long as the setting timeout says.
//
// A call uses one database, so giving both is an error. An empty --postgres or --mysql is an error
// too; to leave the database out for one call, write "FENCED_POSTGRES= fenced ...". DATABASE_URL is
// not read. If the marks cannot be read, status and list show Redis alone, and exit with 1.
//
// # TLS for MySQL
//
// These settings of the address choose the mode. If there are several, the strictest wins.
//
//   - Off: ssl-mode=DISABLED or tls=false. This is the default of a DSN and of a socket.
//   - Unverified, if the server has TLS: ssl-mode=PREFERRED or tls=preferred. This is the default
//     of a URL.
//   - Required, but unverified: ssl-mode=REQUIRED, tls=skip-verify, useSSL=true or
//     sslaccept=accept_invalid_certs.
//   - Verify the CA: ssl-mode=VERIFY_CA. This is the default with ssl-ca.
//   - Verify the CA and the host's name: ssl-mode=VERIFY_IDENTITY, tls=true, sslaccept=strict or
//     ssl={"rejectUnauthorized":true}.
//
// ssl-ca, ssl-cert and ssl-key name PEM files. sslcert alone is the CA, as in Prisma.
//
// # The job of run
//
// The job is the command and all that it starts, such as the gzip of "> >(gzip)". run keeps the
// lock until the job has ended. Like flock, it does not wait for a daemon that has left the session
// and closed its inherited descriptors, such as gpg-agent. With --kill-leftovers, the rest of the
// command's session is ended when the command exits, and other sessions stay.
//
// To end a job, a process named job-supervisor sends TERM. It sends KILL after --kill-after, or
// before the lease ends if that is sooner. The job is ended in these cases:
//
//   - The lock is lost, --max-hold has passed, or fenced is killed.
//   - Redis does not answer, or fenced is stopped, as by Ctrl-Z. TERM is then sent when the lease
//     has only --kill-after left, or a quarter of the TTL if that is less.
//   - An operator runs fenced release without --now.
//
// Signals to fenced have these effects:
//
//   - TERM, INT and QUIT are forwarded once. When the command has exited, the rest of the job is
//     ended.
//   - Ctrl-C acts as INT. Afterwards fenced ends by INT, so that a calling script or loop stops.
//   - HUP, USR1 and USR2 are forwarded.
//
// A database goes on with the statement of a client that was killed. So after a job that has not
// succeeded, run claims a newer fence before it frees the lock. As in any takeover, a guarded
// transaction gets a moment to end, and is then evicted. There is no such claim while Redis is
// down, or for a lock that --keep-failed keeps. If the claim fails, which can take a minute with a
// silent database, run warns and keeps its exit code.
//
// A run that waits for its lock keeps no connection to the database. Runs of different names can be
// nested. The command of an inner run does not get the outer FENCED_ONCE_KEY. Its FENCED_FENCE is
// the inner fence, and FENCED_FENCES has all fences, outermost first, separated by spaces.
//
// # Limits of run
//
//   - The job can overlap its successor if the whole machine is paused, if Redis loses the lock, or
//     if both fenced and its supervisor are killed.
//   - fenced cannot end the processes of other users, such as those of sudo, and waits for them. It
//     does not see work that a daemon does for the job, as with docker run.
//   - On macOS, fenced ends only the command's process group.
//   - Where successors cannot evict in Postgres, the open transaction of a paused machine blocks
//     them. Set idle_in_transaction_session_timeout for the role, or in your own PGOPTIONS.
//   - options= in a client's connection string replaces PGOPTIONS, so protected tables refuse its
//     writes.
//   - PGOPTIONS may have 10,000 bytes, which is about 100 nested runs with short names.
//   - With --mysql, run claims the fence before the job, and exits with 76 if the database refuses
//     the fence afterwards. Only a wrapped handle is fenced. Its transactions may be idle for 30 s;
//     for longer pauses, raise mysql.ConnectorOptions.IdleTimeout.
//
// # Records of runs
//
// A job succeeds if it exits with 0, fenced has not ended it, and neither fenced nor job-supervisor
// has got TERM, INT or QUIT while it ran. With --once, a command that exits with 0 after such a
// signal gives the exit code 128 + the signal. fenced cannot see a signal that goes to the job alone.
//
// Redis keeps one record for each name and key: the success, or else the newest attempt. --once,
// status and runs read the record. It lasts for --remember, or until Redis loses its data. It never
// has the command line.
//
// With --postgres, a success is also written to fencedstore.once, under the fence, and stays until
// fencedstore.forget_once deletes it. Its key there is FENCED_ONCE_KEY: run/NAME/once/KEY, with the
// name and the key escaped as in a URL. A script that records this key itself should call
// fencedstore.enter first. Otherwise the transaction of a killed client keeps the key, and a retry
// waits for a minute and exits with 125.
//
// What --once does depends on the earlier runs of the key:
//
//   - After a success without --postgres, every host skips the job.
//   - After a success with --postgres, a host with that flag skips the job while Postgres has the
//     key. Other hosts skip it while Redis has the record.
//   - After an attempt with --postgres of which Redis knows no success, a host with that flag asks
//     Postgres, and corrects the record if the job had committed. Other hosts exit with 125.
//
// A skipped run does not restore a record that Redis has lost, so runs alerts until the next key
// succeeds.
//
// If a server is down when the job ends, fenced tries for a minute to record a success of --once.
// It tries to record any other end, and to free the lock, while the lease lasts and for a minute at
// most. A signal ends each of these waits.
//
// # JSON
//
// status prints the last run, or the success of that run's key, as last_run. runs prints name,
// last_success and failures for each job. A run has these fields:
//
//	label, host, once, started_at   who ran which key, and when
//	fence                           missing if the run failed before it had the lock
//	ended_at, exit_code             missing if fenced was killed
//	error                           explains an exit code that is not the command's
//	done                            the work has succeeded, whatever the exit code
//	in_postgres                     Postgres decides whether the key is done
//
// A session in MySQL has user and host, and its since is when its state began.
//
// A line of rehearse has time, name, outcome and text. Where they apply, it also has remedy,
// subject, enough_ttl_ms, and took_ms for a takeover or an outage.
//
// # What a rehearsal uses
//
// Holders have a lease of 2 s, or --ttl if that is shorter. A real takeover takes longer by the
// rest of your TTL. Several rehearsals can run at once.
//
// hung-transaction keeps one connection to Postgres for about 3 s, or 7 s if eviction fails. Its
// successor's claim takes a second connection. If a pooler has no second connection, the scenario
// ends after about 1 s, for which other clients wait. If the command is stopped, Postgres ends its
// transaction after 10 s.
//
// --watch holds a canary lock with --ttl, one on each shard of a Cluster. It runs up to five
// guarded jobs a second, and probes each server up to ten times a second. An outage is an error, or
// a silence of one second plus twice the time of the first job. Time in which the command itself
// was paused does not count. The timeline names each primary, and has primary-changed after a
// failover, also after one without an outage. Redis is known by its address, so a failover behind a
// proxy or a virtual IP has no such line.
//
// A second Ctrl-C skips the clean-up, as kill -9 does. Keys then expire within ten minutes or the
// TTL, and so do the keys on a server that is down. Marks stay, and fenced forget deletes them
// without raising the floor. So never give a real resource such a name: rehearsal- and 16 hex
// digits, alone or followed by /canary, /job, or / and a number.
//
// Before schema 9, a service's role cannot delete marks, and fenced forget raises the floor to
// their clock-based IDs. Run fenced migrate up first, or run the DELETE of the line cleanup as the
// schema's owner.
package main
