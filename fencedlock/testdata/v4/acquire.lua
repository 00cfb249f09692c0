-- KEYS[1] the lock, holder:fence:label, expires with the lease
-- KEYS[2] the counter, the newest fence issued, expires some time after the clock
--   has passed it. Losing it then is harmless: the next fence is proposed from the clock.
-- KEYS[3] the queue, a list of holder:waker:ttl:label in the order of arrival;
--   expires when nobody in it has asked for a while
-- ARGV[1] holder  ARGV[2] label  ARGV[3] lease in ms
-- ARGV[4] proposal: the clock in microseconds, the fence to issue when the counter is not already there
-- ARGV[5] least: the smallest fence that the stores still accept; 0 for any
-- ARGV[6] for how long the counter stays beyond its lead over the clock, in ms
-- ARGV[7] waker, of a caller that queues when the lock is not free; may be absent
-- ARGV[8] its entry with another waker, which it has had so far; may be absent
--
-- granted <fence> [<spare>] | held <fence> <ms left> <label>
-- queued <fence> <ms left> <place> <label> | broken lock|counter|fence
--
-- Lua numbers are doubles: fences stay decimal strings, INCR does the sums.
-- All checks come before the first write, the counter before the lock.
local lock = redis.call('GET', KEYS[1])

-- The usual case first: free, nobody waits, the clock is ahead of the counter.
-- It needs none of the functions below, whose making costs a fifth of all this.
if not lock and ARGV[5] == '0' and #ARGV[4] <= 18 and redis.call('LLEN', KEYS[3]) == 0 then
  local counter = redis.call('GET', KEYS[2])
  if not counter or string.find(counter, '^[1-9]%d*$') and tonumber(counter) < tonumber(ARGV[4]) then
    redis.call('SET', KEYS[2], ARGV[4], 'PX', ARGV[6])
    redis.call('SET', KEYS[1], ARGV[1] .. ':' .. ARGV[4] .. ':' .. ARGV[2], 'PX', ARGV[3])
    return 'granted ' .. ARGV[4]
  end
end
local counterTTL, clock = ARGV[6], ARGV[4]
local function below(a, b)
  local x, y = tonumber(a), tonumber(b)
  if x ~= y then return x < y end -- rounding makes numbers equal, never swaps them
  if #a ~= #b then return #a < #b end
  x, y = tonumber(string.sub(a, 1, 10)), tonumber(string.sub(b, 1, 10))
  if x ~= y then return x < y end
  return #a > 10 and tonumber(string.sub(a, 11)) < tonumber(string.sub(b, 11))
end

-- lifeOf is for how long a counter at fence stays, in ms: counterTTL, and its lead over the
-- clock, of up to 100 years. See also counterTTLAt in command.go.
local function lifeOf(fence)
  local lead = math.floor((tonumber(fence) - tonumber(clock)) / 1000)
  if lead <= 0 then return counterTTL end
  return string.format('%.0f', tonumber(counterTTL) + math.min(lead, 3153600000000))
end

-- mint returns a fence above every older one: the one proposed, or the next of
-- the counter. With spare it also reserves as many after it, and returns how
-- many with a space before it. In place of a fence it may return what is broken;
-- nothing is written then.
local function mint(fence, spare)
  if #fence > 18 and not below(fence, '4611686018427387904') then return nil, 'broken fence' end
  local counter = redis.call('GET', KEYS[2])
  if counter and counter ~= '0' and not string.find(counter, '^[1-9]%d*$') then return nil, 'broken counter' end
  if not counter or below(counter, fence) then
    redis.call('SET', KEYS[2], fence, 'PX', lifeOf(fence))
  elseif below(counter, '4611686018427387903') then
    redis.call('INCR', KEYS[2])
    fence = redis.call('GET', KEYS[2])
    redis.call('PEXPIRE', KEYS[2], lifeOf(fence))
  else
    return nil, 'broken counter'
  end
  if not spare or not below(fence, '4611686018427387000') then return fence, '' end
  redis.call('INCRBY', KEYS[2], spare)
  return fence, ' ' .. spare
end

-- tell publishes to a waker, and returns how many listen or an error.
local function tell(sure, waker, text)
  if sure == '#' then
    local shard = string.sub(KEYS[1], 1, -5) .. 'wake:'
    return redis.pcall('SPUBLISH', shard .. waker, text)
  end
  local channel = string.match(KEYS[1], '^[^{]*') .. 'wake:'
  return redis.pcall('PUBLISH', channel .. waker, text)
end

-- alert tells the first in the queue that the lock may soon be free without a release.
-- A user without the right to LINDEX finds that out by polling.
local function alert()
  local entry = redis.pcall('LINDEX', KEYS[3], 0)
  if type(entry) ~= 'string' then return end
  local holder, sure, waker = string.match(entry, '^([^:]+):([!#]?)([^:]+):')
  if holder then tell(sure, waker, ':soon ' .. holder) end
end

-- grant gives the lock to the first in the queue whose process still listens,
-- for a first lease, and tells it. An entry is holder:waker:ttl:label. The waker
-- names a channel, nothing for a waiter that only polls; ! before it says that
-- nobody listening means nobody waiting, # the same of a channel that is kept by the
-- name of the resource. Whether anybody listens is asked by a message of its own,
-- because a replica passes on what its primary publishes: a waiter that listens there
-- is not counted, and must not hear of a lock that goes to the next. It returns what
-- the lock then is, or nothing when nobody was left. The holder me is not told: it has
-- asked.
local function grant(fence, spare, me)
  while true do
    local entry = redis.call('LPOP', KEYS[3])
    if not entry then return nil end
    local holder, sure, waker, ttl, label = string.match(entry, '^([^:]+):([!#]?)([^:]*):(%d+):(.*)$')
    if holder == me and holder then return holder end
    local heard = 1
    if not holder then
      heard = 0
    elseif waker ~= '' then
      if sure ~= '' then heard = tell(sure, waker, '?') end
      if type(heard) ~= 'number' then heard = 1 end
      if heard > 0 then tell(sure, waker, holder .. ' ' .. fence .. spare) end
    end
    if heard > 0 then
      if tonumber(ttl) > 500 then ttl = '500' end
      redis.call('SET', KEYS[1], holder .. ':' .. fence .. ':' .. label, 'PX', ttl)
      alert()
      return holder, label, ttl
    end
  end
end

-- held answers a caller that does not get the lock, and sees to its place.
local function held(fence, left, label)
  if not ARGV[7] then return 'held ' .. fence .. ' ' .. left .. ' ' .. label end
  local entry = ARGV[1] .. ':' .. ARGV[7] .. ':' .. ARGV[3] .. ':' .. ARGV[2]
  local place = redis.call('LPOS', KEYS[3], entry)
  if not place and ARGV[8] then
    place = redis.call('LPOS', KEYS[3], ARGV[8])
    if place then
      redis.call('PEXPIRE', KEYS[3], '30000') -- after which a full server accepts the entry, too
      redis.call('LSET', KEYS[3], place, entry)
    end
  end
  place = place or redis.call('RPUSH', KEYS[3], entry) - 1
  redis.call('PEXPIRE', KEYS[3], '30000')
  return 'queued ' .. fence .. ' ' .. left .. ' ' .. place .. ' ' .. label
end

local ttl, fence, least, spare = ARGV[3], ARGV[4], ARGV[5], nil
if lock then
  local holder, current, label = string.match(lock, '^([^:]+):([1-9]%d*):(.*)$')
  if not holder then return 'broken lock' end
  local left = redis.call('PTTL', KEYS[1])
  if holder ~= ARGV[1] then return held(current, left, label) end
  if left > tonumber(ttl) then ttl = left end
  redis.call('PEXPIRE', KEYS[1], ttl) -- after which a full server accepts a new fence, too
  if least == '0' or not below(current, least) then return 'granted ' .. current end
end

if least ~= '0' and below(fence, least) then fence = least end
if lock or redis.call('LLEN', KEYS[3]) == 0 then
  fence, spare = mint(fence)
  if not fence then return spare end
else
  fence, spare = mint(fence, 7)
  if not fence then return spare end
  if ARGV[7] then held(fence, 0, '') end -- behind those who came first
  local holder, label, left = grant(fence, spare, ARGV[1])
  if holder and holder ~= ARGV[1] then return held(fence, left, label) end
end
redis.call('SET', KEYS[1], ARGV[1] .. ':' .. fence .. ':' .. ARGV[2], 'PX', ttl)
return 'granted ' .. fence .. spare
