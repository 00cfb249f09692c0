-- Releases a lock with KeepFor: the lock is not deleted, but expires after the given time. No
-- waiter is woken. See acquire.lua for the terms.
--
-- The lock's value gets a trailing space, "3f9c:41:web-1/812 ". A renewal must match the value
-- exactly, so a delayed renewal can no longer extend the lock.
--
-- KEYS[1]  the lock
-- ARGV[1]  the caller's holder
-- ARGV[2]  the time until the lock expires, in ms
--
-- Replies:
--   released  The lock will expire after ARGV[2].
--   absent    There is no lock.
--   taken     The lock is not the caller's, and is unchanged.
local lock = redis.call('GET', KEYS[1])
if not lock then return 'absent' end
if string.sub(lock, 1, #ARGV[1] + 1) ~= ARGV[1] .. ':' then return 'taken' end
redis.call('PEXPIRE', KEYS[1], ARGV[2]) -- also for maxmemory; see acquire.lua
redis.pcall('SET', KEYS[1], lock .. ' ', 'PX', ARGV[2])
return 'released'
