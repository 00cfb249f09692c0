-- One node of a quorum accepts a fence that the client proposes to all nodes, or
-- refuses it.
--
-- KEYS[1] the lock  KEYS[2] the counter, the newest fence accepted; see acquire.lua
-- KEYS[3] the waiters, see waiters.lua
-- ARGV[1] holder  ARGV[2] label  ARGV[3] lease in ms
-- ARGV[4] proposal  ARGV[5] the newest of the fences that it reserves: itself, or
--   some more
-- ARGV[6] for how long the counter stays, in ms
-- ARGV[7] ticket  ARGV[8] waker, of a caller that waits; may be absent
--
-- granted <proposal> | held <fence> <ms left> <label> | behind <counter>
-- queued <fence> <ms left> <place> <label> | broken lock|counter|fence
--
-- Strict: what is not above the counter is refused, so that no fence is ever
-- accepted twice. A held lock leaves the counter alone: those who wait do not
-- drive it up. A request that comes again, or late, finds its own lock, or a
-- counter that has reached it. A free lock that is kept for an earlier waiter counts as
-- held, with that waiter's ticket for a fence.
local lock, ttl = redis.call('GET', KEYS[1]), ARGV[3]
local other, left, label -- the lock in the way
if lock then
  local holder, current
  holder, current, label = string.match(lock, '^([^:]+):([1-9]%d*):(.*)$')
  if not holder then return 'broken lock' end
  left = redis.call('PTTL', KEYS[1])
  if holder ~= ARGV[1] then
    other = current
  else
    if left > tonumber(ttl) then ttl = left end
    if current == ARGV[4] and redis.call('GET', KEYS[2]) then
      redis.call('PEXPIRE', KEYS[1], ttl)
      return 'granted ' .. current
    end
  end
end
if not other then
  local counter = redis.call('GET', KEYS[2])
  if counter and counter ~= '0' and not string.find(counter, '^[1-9]%d*$') then return 'broken counter' end
  -- Numbers of Lua are rounded: that makes some equal, and never swaps them.
  if #ARGV[5] > 18 or counter and tonumber(counter) >= tonumber(ARGV[4]) then
    -- include below.lua

    if not below(ARGV[5], '4611686018427387904') then return 'broken fence' end
    if counter and not below(counter, ARGV[4]) then return 'behind ' .. counter end
  end
end
if other and ARGV[7] or not lock and redis.call('GET', KEYS[3]) then
  -- include waiters.lua

  local waiters = readWaiters()
  if ARGV[7] then join(waiters, {ticket = ARGV[7], holder = ARGV[1], waker = ARGV[8], label = ARGV[2]}) end
  local first = not lock and offer(waiters, ARGV[1])
  if first then
    other, left, label = first.ticket, 500 - waiters.offered, first.label
  else
    waiters.offered = nil
  end
  local place = find(waiters, ARGV[1])
  if not other then remove(waiters, place) end
  writeWaiters(waiters)
  if other and ARGV[7] then return 'queued ' .. other .. ' ' .. left .. ' ' .. (place - 1) .. ' ' .. label end
end
if other then return 'held ' .. other .. ' ' .. left .. ' ' .. label end
redis.call('SET', KEYS[2], ARGV[5], 'PX', ARGV[6])
redis.call('SET', KEYS[1], ARGV[1] .. ':' .. ARGV[4] .. ':' .. ARGV[2], 'PX', ttl)
return 'granted ' .. ARGV[4]
