-- Functions that issue a fence, and grant the lock to the first live waiter. acquire.lua and
-- release.lua include this file, after they have set counterTTL (ms) and clock (microseconds).
-- KEYS[1] is the lock, KEYS[2] the counter, and KEYS[3] the queue.
--
-- A queue entry is holder:waker:ttl:label, such as "a71e:!5d02:10000:web-2/407". ttl is the lease
-- that the waiter wants. The waker says how to wake the waiter's process. It consists of an
-- optional mode, "!" or "#", and the ID of a Pub/Sub channel:
--
--   waker    channel                 used on
--   "!5d02"  fenced:wake:5d02        one server
--   "#5d02"  fenced:{job}:wake:5d02  a Cluster with sharded Pub/Sub
--   "5d02"   fenced:wake:5d02        any other Cluster
--   ""       none                    any deployment, while the waiter only polls
--
-- With either mode, a channel without a subscriber means that the waiter is dead. Without a mode,
-- the waiter may be subscribed on another node of the Cluster, where PUBLISH does not count it.
--
-- The messages on a waiter's channel are:
--   "?"           The presence check, which only counts the subscribers.
--   "a71e 42 7"   Holder a71e now has the lock with fence 42. The next 7 fences are reserved, so
--                 that its process can pass the lock among its own waiters without asking Redis.
--                 Meanwhile the lock's value keeps showing a71e and 42.
--   ":soon c4b8"  Waiter c4b8 is now first in the queue. It should poll in 500 ms, when the new
--                 holder's first lease ends.
--
-- A message may be lost, or denied by the ACL. Every waiter therefore also polls.

-- include below.lua

-- counterTTLAt returns the TTL in ms for a counter that is set to fence. If the counter expired
-- while it was ahead of the clock, the next fence would be lower. So the TTL includes the time that
-- the clock needs to catch up. command.go computes the same TTL for the other scripts.
local function counterTTLAt(fence)
  local lead = math.floor((tonumber(fence) - tonumber(clock)) / 1000)
  if lead <= 0 then return counterTTL end
  return string.format('%.0f', tonumber(counterTTL) + math.min(lead, 3153600000000)) -- 100 years
end

-- issueFence issues the proposed fence, or the counter plus one if that is higher. The optional
-- reserve is the number of further fences to set aside.
--
-- It returns the fence and a suffix for the reply: " 7" if it has reserved 7 fences, or else "".
-- On failure it writes nothing, and returns nil and the error reply.
local function issueFence(fence, reserve)
  -- Fences stay below 2^62 (backend.MaxFence), so that they never overflow an int64.
  if #fence > 18 and not below(fence, '4611686018427387904') then return nil, 'broken fence' end
  local counter = redis.call('GET', KEYS[2])
  if counter and counter ~= '0' and not string.find(counter, '^[1-9]%d*$') then
    return nil, 'broken counter'
  end
  if not counter or below(counter, fence) then
    redis.call('SET', KEYS[2], fence, 'PX', counterTTLAt(fence))
  elseif below(counter, '4611686018427387903') then -- 2^62 - 1, the highest fence
    redis.call('INCR', KEYS[2])
    fence = redis.call('GET', KEYS[2]) -- Lua would round the reply of INCR
    redis.call('PEXPIRE', KEYS[2], counterTTLAt(fence))
  else
    return nil, 'broken counter'
  end
  -- The bound is 2^62 rounded down to a thousand, which leaves room for the reserved fences.
  if not reserve or not below(fence, '4611686018427387000') then return fence, '' end
  redis.call('INCRBY', KEYS[2], reserve)
  return fence, ' ' .. reserve
end

-- publish sends a message to a waiter. It returns the number of subscribers, or an error.
local function publish(mode, channelID, message)
  if mode == '#' then
    local channelPrefix = string.sub(KEYS[1], 1, -5) .. 'wake:' -- the key without "lock"
    return redis.pcall('SPUBLISH', channelPrefix .. channelID, message)
  end
  local channelPrefix = string.match(KEYS[1], '^[^{]*') .. 'wake:' -- the key up to "{"
  return redis.pcall('PUBLISH', channelPrefix .. channelID, message)
end

-- hintSoon tells the next waiter to poll soon. If the new holder has crashed, its lock will expire
-- without any message. The hint is skipped if the ACL denies LINDEX.
local function hintSoon()
  local entry = redis.pcall('LINDEX', KEYS[3], 0)
  if type(entry) ~= 'string' then return end
  local holder, mode, channelID = string.match(entry, '^([^:]+):([!#]?)([^:]+):')
  if holder then publish(mode, channelID, ':soon ' .. holder) end
end

-- grant pops waiters until it finds one that is not known to be dead. It gives that waiter the
-- lock, wakes it, and returns the lock's holder, label and TTL. It returns nil if no waiter is left.
--
-- fence and reserved are the results of issueFence. caller is the holder that runs acquire.lua, if
-- any. When the caller's own entry comes up, grant only returns the holder, and acquire.lua sets
-- the lock.
local function grant(fence, reserved, caller)
  while true do
    local entry = redis.call('LPOP', KEYS[3])
    if not entry then return nil end
    local holder, mode, channelID, ttl, label = string.match(entry, '^([^:]+):([!#]?)([^:]*):(%d+):(.*)$')
    if holder == caller and holder then return holder end

    local subscribers = 1 -- a waiter that we cannot check counts as alive
    if not holder then
      subscribers = 0 -- skip an entry of an unknown format
    elseif channelID ~= '' then
      -- Count the subscribers with a separate message. After a failover, a waiter may be
      -- subscribed on a replica, which forwards our messages but is not counted. If we counted with
      -- the grant itself, that waiter would hear of a lock that we then give to the next waiter.
      if mode ~= '' then subscribers = publish(mode, channelID, '?') end
      if type(subscribers) ~= 'number' then subscribers = 1 end
      if subscribers > 0 then publish(mode, channelID, holder .. ' ' .. fence .. reserved) end
    end

    if subscribers > 0 then
      -- The first lease is at most 500 ms (backend.FirstLease), so that a stalled waiter delays the
      -- queue only briefly. Before it starts work, the waiter runs acquire.lua for its full lease.
      if tonumber(ttl) > 500 then ttl = '500' end
      redis.call('SET', KEYS[1], holder .. ':' .. fence .. ':' .. label, 'PX', ttl)
      hintSoon()
      return holder, label, ttl
    end
  end
end
