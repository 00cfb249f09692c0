-- Extends the caller's lease. It never shortens a lease, and never recreates an expired lock. It
-- runs on a single Redis, or on each node of a quorum. See acquire.lua for the terms.
--
-- KEYS[1]  the lock
-- ARGV[1]  the value of the caller's lock, "3f9c:41:web-1/812"
-- ARGV[2]  the lease, in ms
--
-- Replies:
--   renewed  The lock lasts for at least ARGV[2].
--   absent   There is no lock.
--   taken    The lock has another value, and is unchanged.
local lock = redis.call('GET', KEYS[1])
if not lock then return 'absent' end
if lock ~= ARGV[1] then return 'taken' end
local ttl = tonumber(ARGV[2])
local ttlLeft = redis.call('PTTL', KEYS[1])
if ttlLeft > ttl then ttl = ttlLeft end
redis.call('PEXPIRE', KEYS[1], ttl)
return 'renewed'
