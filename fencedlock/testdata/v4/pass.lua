-- Passes a lock to another holder, with a higher fence: from a sender to a ticket, or
-- from a ticket to its receiver. It serves one Redis and a node of a quorum alike.
--
-- KEYS[1] the lock  KEYS[2] the counter; see acquire.lua
-- KEYS[3] only at a node of a quorum: the newest fence that was passed on. It stays for as
--   long as a node that missed the pass may keep that lock.
-- ARGV[1] the new holder  ARGV[2] label  ARGV[3] lease in ms
-- ARGV[4] proposal  ARGV[5] the old holder
-- ARGV[6] for how long the counter stays, in ms
--
-- granted <proposal> | held <fence> <ms left> <label> | behind <newest fence> | absent
-- broken lock|counter|fence
--
-- Never creates the lock: another tenure may have passed while it was free. A request that
-- comes again, or late, finds its own lock, or a counter that has reached it.
local lock, ttl = redis.call('GET', KEYS[1]), ARGV[3]
if not lock then return 'absent' end
local holder, newest, label = string.match(lock, '^([^:]+):([1-9]%d*):(.*)$')
if not holder then return 'broken lock' end
local left = redis.call('PTTL', KEYS[1])
if holder == ARGV[1] then
  if left > tonumber(ttl) then ttl = left end
  if newest == ARGV[4] then
    redis.call('PEXPIRE', KEYS[1], ttl)
    return 'granted ' .. newest
  end
elseif holder ~= ARGV[5] then
  return 'held ' .. newest .. ' ' .. left .. ' ' .. label
end
local function below(a, b)
  local x, y = tonumber(a), tonumber(b)
  if x ~= y then return x < y end -- rounding makes numbers equal, never swaps them
  if #a ~= #b then return #a < #b end
  x, y = tonumber(string.sub(a, 1, 10)), tonumber(string.sub(b, 1, 10))
  if x ~= y then return x < y end
  return #a > 10 and tonumber(string.sub(a, 11)) < tonumber(string.sub(b, 11))
end

local counter = redis.call('GET', KEYS[2]) or '0'
if counter ~= '0' and not string.find(counter, '^[1-9]%d*$') then return 'broken counter' end
if not below(ARGV[4], '4611686018427387904') then return 'broken fence' end
local old = newest
if below(newest, counter) then newest = counter end
if not below(newest, '4611686018427387903') then return 'broken counter' end
if not below(newest, ARGV[4]) then return 'behind ' .. newest end
redis.call('PEXPIRE', KEYS[1], ttl) -- after which a full server accepts the rest, too
redis.call('SET', KEYS[2], ARGV[4], 'PX', ARGV[6])
if KEYS[3] and holder ~= ARGV[1] then
  local stays = redis.call('PTTL', KEYS[3])
  redis.call('SET', KEYS[3], old, 'PX', math.max(left, stays, 1))
end
redis.call('SET', KEYS[1], ARGV[1] .. ':' .. ARGV[4] .. ':' .. ARGV[2], 'PX', ttl)
return 'granted ' .. ARGV[4]
