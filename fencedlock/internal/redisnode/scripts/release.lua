-- Releases a lock on a single Redis deployment. A quorum uses withdraw.lua. See acquire.lua for the
-- terms.
--
-- If nobody waits, the lock is deleted. Otherwise it goes straight to the first live waiter, with a
-- new fence, so that no other caller can take it in between. grant.lua has the details.
--
-- A waiter that gives up runs this script too. It thereby leaves the queue, and releases the lock
-- in case it has just been granted.
--
-- KEYS[1]    the lock
-- KEYS[2]    the counter
-- KEYS[3]    the queue
-- ARGV[1]    the caller's holder
-- ARGV[2]    the proposed fence for the next holder: the caller's clock, in microseconds since 1970
-- ARGV[3]    how long the counter stays after the clock has passed it, in ms
-- ARGV[4..]  the caller's own queue entries to remove, if any
--
-- Replies:
--   released  The caller's lock was deleted, or granted to a waiter.
--   absent    There is no lock.
--   taken     The lock is not the caller's, and is unchanged.
local lock = redis.call('GET', KEYS[1])
for i = 4, #ARGV do redis.call('LREM', KEYS[3], 0, ARGV[i]) end
if not lock then return 'absent' end
-- Compare only the holder. If the reply to its acquire was lost, the caller does not know its fence.
if string.sub(lock, 1, #ARGV[1] + 1) ~= ARGV[1] .. ':' then return 'taken' end
if redis.call('LLEN', KEYS[3]) == 0 then
  redis.call('DEL', KEYS[1])
  return 'released'
end

local counterTTL, clock = ARGV[3], ARGV[2]
-- include grant.lua

redis.call('PEXPIRE', KEYS[1], '500') -- for maxmemory; see acquire.lua
local fence, reserved = issueFence(ARGV[2], 7)
-- If no fence can be issued, or all waiters are dead, just free the lock.
if not fence or not grant(fence, reserved) then redis.call('DEL', KEYS[1]) end
return 'released'
