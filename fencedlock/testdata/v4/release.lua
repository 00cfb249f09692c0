-- KEYS[1] the lock  KEYS[2] the counter  KEYS[3] the queue; see acquire.lua
-- ARGV[1] holder
-- ARGV[2] proposal: the clock in microseconds, the fence for the next in the queue
-- ARGV[3] for how long the counter stays beyond its lead over the clock, in ms
-- ARGV[4…] the holder's own entries in the queue, to leave it; may be absent
--
-- released | absent | taken
--
-- Compares the holder alone: after a lost answer nobody knows the fence. Who is
-- first in the queue has the lock when this returns.
local lock = redis.call('GET', KEYS[1])
for i = 4, #ARGV do redis.call('LREM', KEYS[3], 0, ARGV[i]) end
if not lock then return 'absent' end
if string.sub(lock, 1, #ARGV[1] + 1) ~= ARGV[1] .. ':' then return 'taken' end
if redis.call('LLEN', KEYS[3]) == 0 then
  redis.call('DEL', KEYS[1])
  return 'released'
end
local counterTTL, clock = ARGV[3], ARGV[2]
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

-- A full server refuses a script whose first write needs memory, but none after another.
redis.call('PEXPIRE', KEYS[1], '500')
local fence, spare = mint(ARGV[2], 7)
if not fence or not grant(fence, spare) then redis.call('DEL', KEYS[1]) end
return 'released'
