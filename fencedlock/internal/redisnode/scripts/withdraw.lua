-- KEYS[1] the lock
-- KEYS[2] the counter  KEYS[3] the waiters, see propose.lua; may be absent
-- ARGV[1] holder
-- ARGV[2] the newest fence of that holder which is not wanted any more; the greatest
--   integer if the holder is done, and does not wait either
--
-- released | absent | taken
--
-- Takes back at one node of a quorum what was accepted there, and wakes the first waiter.
-- The bound makes it harmless when it comes late, after a newer proposal of the same holder.
local lock, reply = redis.call('GET', KEYS[1]), 'absent'
local done = ARGV[2] == '9223372036854775807'
if lock then
  local holder, fence = string.match(lock, '^([^:]+):([1-9]%d*):')
  reply = holder == ARGV[1] and 'released' or 'taken'
  if reply == 'released' and not done then
    -- include below.lua

    if below(ARGV[2], fence) then reply = 'taken' end
  end
  if reply == 'released' then redis.call('DEL', KEYS[1]) end
end
if KEYS[3] and redis.call('GET', KEYS[3]) then
  -- include waiters.lua

  local waiters = readWaiters()
  if done then remove(waiters, find(waiters, ARGV[1])) end
  if lock then waiters.offered = nil end
  if reply ~= 'taken' then offer(waiters) end
  writeWaiters(waiters)
end
return reply
