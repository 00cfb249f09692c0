-- Casts one node's vote in a quorum of independent Redis servers. See acquire.lua for the terms.
--
-- The client chooses a fence, and proposes it to all nodes. A node votes for the caller by storing
-- the lock and raising its counter. It does so only if all of these hold:
--   - The lock is free on this node, or is the caller's.
--   - The fence is above this node's counter, or the request repeats the node's current vote.
--   - A free lock is not on offer to an earlier waiter; see waiters.lua.
--
-- The caller has the lock once a majority has voted for the same proposal. Any two majorities
-- share a node, and a node accepts fences only in rising order. So each winner's fence is above
-- those of all earlier winners. A caller without a majority either proposes a higher fence, or
-- takes its votes back with withdraw.lua.
--
-- Once the counters have expired, or are lost in a restart, the order rests on the callers' clocks.
-- If a fence is then too low, the stores refuse it, and the caller proposes a higher one.
--
-- KEYS[1]  the lock, "3f9c:41:web-1/812"
-- KEYS[2]  the counter: the highest fence that this node has accepted or reserved, "48"
-- KEYS[3]  the waiters; see waiters.lua
-- ARGV[1]  the caller's holder
-- ARGV[2]  the caller's label
-- ARGV[3]  the lease, in ms
-- ARGV[4]  the proposed fence: at least the caller's clock, in microseconds since 1970
-- ARGV[5]  the highest fence to reserve for other waiters of the caller's process; or ARGV[4]
-- ARGV[6]  the counter's TTL, in ms
-- ARGV[7]  the caller's rank (see waiters.lua); absent if the caller does not wait
-- ARGV[8]  the caller's waker; absent if the caller does not wait
--
-- Replies:
--   granted 41                  This node votes for the caller, with the proposed fence.
--   behind 48                   The proposed fence must be above 48.
--   held 41 9500 web-1/812      web-1/812 has this node's vote with fence 41, for another 9500 ms.
--   queued 41 9500 2 web-1/812  The same, and the caller waits behind 2 others.
--   broken lock|counter|fence   As in acquire.lua.
--
-- A free lock that is on offer to an earlier waiter is reported as held by that waiter, until the
-- offer ends. The waiter has no fence yet, so the reply shows its rank instead.
local lock, ttl = redis.call('GET', KEYS[1]), ARGV[3]
local rivalFence, ttlLeft, label -- rivalFence is set if another caller has the lock or the offer
if lock then
  local holder, lockFence
  holder, lockFence, label = string.match(lock, '^([^:]+):([1-9]%d*):(.*)$')
  if not holder then return 'broken lock' end
  ttlLeft = redis.call('PTTL', KEYS[1])
  if holder ~= ARGV[1] then
    rivalFence = lockFence
  else
    -- The caller has this node's vote already. A retry with the same fence only extends the lease,
    -- unless the counter is missing and must be written again.
    if ttlLeft > tonumber(ttl) then ttl = ttlLeft end
    if lockFence == ARGV[4] and redis.call('GET', KEYS[2]) then
      redis.call('PEXPIRE', KEYS[1], ttl)
      return 'granted ' .. lockFence
    end
  end
end

-- Refuse a fence that is not above the counter. This also stops a delayed copy of a proposal that
-- the node has accepted before.
if not rivalFence then
  local counter = redis.call('GET', KEYS[2])
  if counter and counter ~= '0' and not string.find(counter, '^[1-9]%d*$') then
    return 'broken counter'
  end
  -- The usual proposal needs no exact comparison: it has at most 18 digits, so it is below 2^62,
  -- and it is above the counter even after rounding.
  if #ARGV[5] > 18 or counter and tonumber(counter) >= tonumber(ARGV[4]) then
    -- include below.lua

    if not below(ARGV[5], '4611686018427387904') then return 'broken fence' end -- 2^62
    if counter and not below(counter, ARGV[4]) then return 'behind ' .. counter end
  end
end

-- The waiters matter in two cases: the caller wants to wait for a rival's lock, or the lock is
-- free and somebody waits for it.
if rivalFence and ARGV[7] or not lock and redis.call('GET', KEYS[3]) then
  -- include waiters.lua

  local waiters = readWaiters()
  if ARGV[7] then
    addWaiter(waiters, {rank = ARGV[7], holder = ARGV[1], waker = ARGV[8], label = ARGV[2]})
  end
  local earlierWaiter = not lock and offerLock(waiters, ARGV[1])
  if earlierWaiter then
    -- Reply as if that waiter held the lock for the rest of its 500 ms.
    rivalFence, ttlLeft, label = earlierWaiter.rank, 500 - waiters.offerAge, earlierWaiter.label
  else
    waiters.offerAge = nil -- the lock is held, or goes to the caller now
  end
  local index = findWaiter(waiters, ARGV[1])
  if not rivalFence then removeWaiter(waiters, index) end
  writeWaiters(waiters)
  if rivalFence and ARGV[7] then
    return 'queued ' .. rivalFence .. ' ' .. ttlLeft .. ' ' .. (index - 1) .. ' ' .. label
  end
end
if rivalFence then return 'held ' .. rivalFence .. ' ' .. ttlLeft .. ' ' .. label end

-- Vote for the caller. A refusal never gets here, so polling a held lock does not raise the counter.
if lock then redis.call('PEXPIRE', KEYS[1], ttl) end -- for maxmemory; see acquire.lua
redis.call('SET', KEYS[2], ARGV[5], 'PX', ARGV[6])
redis.call('SET', KEYS[1], ARGV[1] .. ':' .. ARGV[4] .. ':' .. ARGV[2], 'PX', ttl)
return 'granted ' .. ARGV[4]
