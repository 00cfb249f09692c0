-- Takes a lock on a single Redis deployment, and issues its fence. A quorum uses propose.lua.
-- What happens depends on the state of the lock:
--   - Free: the first live waiter, or else the caller, gets the lock and a new fence.
--   - Held by another: the caller is refused, and joins the queue if it wants to wait.
--   - Held by the caller: the lease is extended, and the fence is raised if it is below ARGV[5].
--
-- All scripts use these terms. The examples shorten the IDs and the fences.
--   holder  the random secret ID of a caller that holds or wants the lock: "3f9c"
--   label   a caller's public name, by default host/pid: "web-1/812"
--   fence   a number that rises with each new holder: "41". A real fence is at least the caller's
--           clock in microseconds since 1970, such as 1796115600000000.
--   store   a database or service that the lock protects. It refuses writes with an old fence.
--   lease   the lock's TTL, which its holder renews
--
-- KEYS[1]  the lock, fenced:{job}:lock. Its value is holder:fence:label, "3f9c:41:web-1/812".
-- KEYS[2]  the counter, fenced:{job}:fence. Its value is the highest fence issued or reserved,
--          "41". The counter may expire once the callers' clocks have passed it, because the next
--          fence then comes from a clock.
-- KEYS[3]  the queue, fenced:{job}:queue. It lists the waiters in order of arrival; see grant.lua.
-- ARGV[1]  the caller's holder
-- ARGV[2]  the caller's label
-- ARGV[3]  the lease, in ms
-- ARGV[4]  the proposed fence: the caller's clock
-- ARGV[5]  the minimum fence, such as the lowest that the stores still accept; or 0
-- ARGV[6]  how long the counter stays after the clock has passed it, in ms
-- ARGV[7]  the caller's waker (see grant.lua); absent if the caller does not wait
-- ARGV[8]  the caller's previous queue entry, if its waker or lease has changed; or absent
--
-- Replies:
--   granted 41                  The caller has the lock, with fence 41.
--   granted 41 7                The same, and the next 7 fences are reserved; see grant.lua.
--   held 41 9500 web-1/812      web-1/812 has the lock with fence 41, for another 9500 ms.
--   queued 41 9500 2 web-1/812  The same, and the caller is in the queue behind 2 waiters.
--   broken lock                 The lock's value is malformed.
--   broken counter              The counter is malformed, or has no fence left below 2^62.
--   broken fence                The requested fence is not below 2^62.
--
-- The scripts follow three rules:
--   - Fences stay decimal strings, because Lua's numbers are exact only up to 2^53.
--   - Redis does not roll back a failed script. So a script checks its input before it replaces a
--     value, and writes the counter before the lock.
--   - At maxmemory, Redis rejects a script only if its first write needs memory. PEXPIRE needs
--     none, so a PEXPIRE marked "for maxmemory" lets the following writes through. Taking a free
--     lock or joining the queue fails with OOM.
local lock = redis.call('GET', KEYS[1])

-- Fast path: the lock is free, nobody waits, and the clock is ahead of the counter. A proposal of
-- up to 18 digits is always below 2^62.
--
-- Lua creates a script's functions on every call, which takes about a fifth of this script's
-- time. That is why the scripts include their helpers only where they need them.
if not lock and ARGV[5] == '0' and #ARGV[4] <= 18 and redis.call('LLEN', KEYS[3]) == 0 then
  local counter = redis.call('GET', KEYS[2])
  if not counter or string.find(counter, '^[1-9]%d*$') and tonumber(counter) < tonumber(ARGV[4]) then
    redis.call('SET', KEYS[2], ARGV[4], 'PX', ARGV[6])
    redis.call('SET', KEYS[1], ARGV[1] .. ':' .. ARGV[4] .. ':' .. ARGV[2], 'PX', ARGV[3])
    return 'granted ' .. ARGV[4]
  end
end

local counterTTL, clock = ARGV[6], ARGV[4]
-- include grant.lua

-- refuseOrQueue returns the reply for a caller that does not get the lock. Its arguments describe
-- the current lock. A caller that waits is appended to the queue, or keeps the position it has.
local function refuseOrQueue(fence, ttlLeft, label)
  if not ARGV[7] then return 'held ' .. fence .. ' ' .. ttlLeft .. ' ' .. label end
  local entry = ARGV[1] .. ':' .. ARGV[7] .. ':' .. ARGV[3] .. ':' .. ARGV[2]
  local position = redis.call('LPOS', KEYS[3], entry)
  if not position and ARGV[8] then
    position = redis.call('LPOS', KEYS[3], ARGV[8])
    if position then
      redis.call('PEXPIRE', KEYS[3], '30000') -- for maxmemory
      redis.call('LSET', KEYS[3], position, entry)
    end
  end
  position = position or redis.call('RPUSH', KEYS[3], entry) - 1
  -- Waiters poll by running this script again. The queue expires after 30 s without a poll.
  redis.call('PEXPIRE', KEYS[3], '30000')
  return 'queued ' .. fence .. ' ' .. ttlLeft .. ' ' .. position .. ' ' .. label
end

local ttl, fence, minFence, reservedOrError = ARGV[3], ARGV[4], ARGV[5], nil
if lock then
  local holder, lockFence, label = string.match(lock, '^([^:]+):([1-9]%d*):(.*)$')
  if not holder then return 'broken lock' end
  local ttlLeft = redis.call('PTTL', KEYS[1])
  if holder ~= ARGV[1] then return refuseOrQueue(lockFence, ttlLeft, label) end

  -- The caller has the lock already. It is confirming a grant from the queue, retrying after a
  -- lost reply, or asking for a higher fence. Extend the lease, but never shorten it.
  if ttlLeft > tonumber(ttl) then ttl = ttlLeft end
  redis.call('PEXPIRE', KEYS[1], ttl) -- also for maxmemory
  if minFence == '0' or not below(lockFence, minFence) then return 'granted ' .. lockFence end
end

if minFence ~= '0' and below(fence, minFence) then fence = minFence end
if lock or redis.call('LLEN', KEYS[3]) == 0 then
  fence, reservedOrError = issueFence(fence)
  if not fence then return reservedOrError end
else
  -- The lock is free although there are waiters, usually because its lease has expired. Serve the
  -- queue as a release would, so that the caller overtakes nobody.
  fence, reservedOrError = issueFence(fence, 7)
  if not fence then return reservedOrError end
  if ARGV[7] then refuseOrQueue(fence, 0, '') end -- only to put the caller into the queue
  local holder, label, ttlLeft = grant(fence, reservedOrError, ARGV[1])
  if holder and holder ~= ARGV[1] then return refuseOrQueue(fence, ttlLeft, label) end
end
redis.call('SET', KEYS[1], ARGV[1] .. ':' .. fence .. ':' .. ARGV[2], 'PX', ttl)
return 'granted ' .. fence .. reservedOrError
