-- Passes a held lock to another holder, with a higher fence: "3f9c:41:web-1/812" becomes
-- "a71e:42:web-2/407". It runs on a single Redis, or on each node of a quorum. See acquire.lua for
-- the terms.
--
-- A hand-over between processes passes the lock twice: from the sender to a placeholder, the
-- ticket, and from the ticket to the receiver. It promises that nobody else held the lock in
-- between, so this script never takes a free lock.
--
-- KEYS[1]  the lock
-- KEYS[2]  the counter
-- KEYS[3]  only on a quorum: fenced:{job}:passed, which receives the old holder's fence, "41". If
--          another node has missed the pass and still has a ticket with that fence, a client can
--          tell that the ticket is used, and removes it; see quorum/spent.go.
-- ARGV[1]  the new holder
-- ARGV[2]  the new label
-- ARGV[3]  the lease, in ms
-- ARGV[4]  the proposed fence
-- ARGV[5]  the old holder
-- ARGV[6]  the counter's TTL, in ms
--
-- Replies:
--   granted 42                 The new holder has the lock, with the proposed fence.
--   held 50 9500 web-3/96      A third holder has the lock with fence 50, for another 9500 ms.
--   behind 48                  The proposed fence must be above 48.
--   absent                     There is no lock.
--   broken lock|counter|fence  As in acquire.lua.
local lock, ttl = redis.call('GET', KEYS[1]), ARGV[3]
if not lock then return 'absent' end
local holder, newestFence, label = string.match(lock, '^([^:]+):([1-9]%d*):(.*)$')
if not holder then return 'broken lock' end
local ttlLeft = redis.call('PTTL', KEYS[1])
if holder == ARGV[1] then
  -- The lock has been passed already. A retry with the same fence only extends the lease. Another
  -- fence must pass the checks below, so a delayed request cannot lower the fence.
  if ttlLeft > tonumber(ttl) then ttl = ttlLeft end
  if newestFence == ARGV[4] then
    redis.call('PEXPIRE', KEYS[1], ttl)
    return 'granted ' .. newestFence
  end
elseif holder ~= ARGV[5] then
  return 'held ' .. newestFence .. ' ' .. ttlLeft .. ' ' .. label
end
-- include below.lua

-- The proposed fence must be above both the lock's fence and the counter, and below 2^62.
local counter = redis.call('GET', KEYS[2]) or '0'
if counter ~= '0' and not string.find(counter, '^[1-9]%d*$') then return 'broken counter' end
if not below(ARGV[4], '4611686018427387904') then return 'broken fence' end -- 2^62
local oldFence = newestFence
if below(newestFence, counter) then newestFence = counter end
if not below(newestFence, '4611686018427387903') then return 'broken counter' end -- 2^62 - 1
if not below(newestFence, ARGV[4]) then return 'behind ' .. newestFence end

redis.call('PEXPIRE', KEYS[1], ttl) -- for maxmemory; see acquire.lua
redis.call('SET', KEYS[2], ARGV[4], 'PX', ARGV[6])
if KEYS[3] and holder ~= ARGV[1] then
  -- Keep the record for as long as another node may have the old lock, or that of an earlier pass.
  local passedTTL = redis.call('PTTL', KEYS[3])
  redis.call('SET', KEYS[3], oldFence, 'PX', math.max(ttlLeft, passedTTL, 1))
end
redis.call('SET', KEYS[1], ARGV[1] .. ':' .. ARGV[4] .. ':' .. ARGV[2], 'PX', ttl)
return 'granted ' .. ARGV[4]
