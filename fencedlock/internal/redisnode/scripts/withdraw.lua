-- Deletes the caller's lock on one node of a quorum, and offers the free lock to the first waiter.
-- It serves to release a lock, to stop waiting, and to take back the vote for a proposal that won
-- no majority. The counter is never lowered. See acquire.lua for the terms.
--
-- KEYS[1]  the lock, or another library's key; see legacy.lua
-- KEYS[2]  the counter, which is unused; absent for another library's key
-- KEYS[3]  the waiters (see waiters.lua); absent for another library's key
-- ARGV[1]  the caller's holder
-- ARGV[2]  the highest fence to withdraw, so that a delayed request cannot delete the caller's
--          newer lock. 2^63 - 1 (backend.AllFences) withdraws any fence, and also removes the
--          caller from the waiters.
--
-- Replies:
--   released  The caller's lock was deleted.
--   absent    There is no lock.
--   taken     The lock is not the caller's, or has a higher fence. It is unchanged.
local lock, reply = redis.call('GET', KEYS[1]), 'absent'
local allFences = ARGV[2] == '9223372036854775807' -- 2^63 - 1
if lock then
  local holder, fence = string.match(lock, '^([^:]+):([1-9]%d*):')
  reply = holder == ARGV[1] and 'released' or 'taken'
  if reply == 'released' and not allFences then
    -- include below.lua

    if below(ARGV[2], fence) then reply = 'taken' end
  end
  if reply == 'released' then redis.call('DEL', KEYS[1]) end
end

if KEYS[3] and redis.call('GET', KEYS[3]) then
  -- include waiters.lua

  local waiters = readWaiters()
  if allFences then removeWaiter(waiters, findWaiter(waiters, ARGV[1])) end
  if lock then waiters.offerAge = nil end -- the lock was held, so any stored offer is outdated
  if reply ~= 'taken' then offerLock(waiters) end
  writeWaiters(waiters)
end
return reply
