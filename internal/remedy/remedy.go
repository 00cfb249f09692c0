// Package remedy has the advice that several packages print. Each text must be safe to follow
// to the letter, on a server that has other programs' data.
package remedy

const (
	// AppendOnly explains how to turn on Redis' append-only file. CONFIG SET must come first: if
	// only the configuration file is changed, Redis ignores its snapshot at the next start, and
	// starts empty.
	AppendOnly = "run CONFIG SET appendonly yes; wait until INFO persistence shows aof_rewrite_scheduled:0, aof_rewrite_in_progress:0 and aof_last_bgrewrite_status:ok; " +
		"then keep what you have set with CONFIG REWRITE, or in the server's file or flags; do the same on replicas; " +
		"if you change only the file or flags, Redis restarts without any of its keys"
	// NoEviction explains how to keep Redis from evicting locks.
	NoEviction = "if no other program needs eviction, run CONFIG SET maxmemory-policy noeviction, and keep that with CONFIG REWRITE, or in the server's file or flags; " +
		`a full Redis then refuses all writes; otherwise move the locks to a server of their own, by the steps of "Changing Redis" in docs/upgrading.md`
	// RedisMemory is the advice for a Redis that is out of memory. A flush would lose the locks,
	// and the record of which jobs "fenced run" has finished.
	RedisMemory = "raise maxmemory, or delete keys that you no longer need; keep fenced's keys, so do not flush"
	// NameStandbys explains how to set synchronous_standby_names.
	NameStandbys = "give the standby that you would promote an application_name that no other row of pg_stat_replication has; " +
		"then set synchronous_standby_names to that name in double quotes, and never to *; commits wait while no standby of that name is connected"
)
