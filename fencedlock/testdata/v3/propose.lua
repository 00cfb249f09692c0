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
    local function below(a, b)
  local x, y = tonumber(a), tonumber(b)
  if x ~= y then return x < y end -- rounding makes numbers equal, never swaps them
  if #a ~= #b then return #a < #b end
  x, y = tonumber(string.sub(a, 1, 10)), tonumber(string.sub(b, 1, 10))
  if x ~= y then return x < y end
  return #a > 10 and tonumber(string.sub(a, 11)) < tonumber(string.sub(b, 11))
end

    if not below(ARGV[5], '4611686018427387904') then return 'broken fence' end
    if counter and not below(counter, ARGV[4]) then return 'behind ' .. counter end
  end
end
if other and ARGV[7] or not lock and redis.call('GET', KEYS[3]) then
  -- KEYS[3] has the waiters at one node of a quorum, a line each: ticket:holder:waker:label.
-- They are sorted by ticket and holder, so that all nodes agree on who is first. The key
-- stays for 30 s. A * at its start says that the free lock has been offered to the first;
-- the time to live then tells how long ago.

local function readWaiters()
  local text, waiters = redis.call('GET', KEYS[3]) or '', {}
  for ticket, holder, waker, label in string.gmatch(text, '([1-9]%d*):([^:\n]+):([^:\n]*):([^\n]*)') do
    waiters[#waiters + 1] = {ticket = ticket, holder = holder, waker = waker, label = label}
  end
  if string.sub(text, 1, 1) == '*' then waiters.offered = math.max(30000 - redis.call('PTTL', KEYS[3]), 0) end
  return waiters
end

-- A full server may refuse this. Its waiters then lose their order, and no more.
local function writeWaiters(waiters)
  if #waiters == 0 then return redis.call('DEL', KEYS[3]) end
  local lines = {}
  for i = 1, math.min(#waiters, 32) do
    local w = waiters[i]
    lines[i] = w.ticket .. ':' .. w.holder .. ':' .. w.waker .. ':' .. w.label
  end
  local text = (waiters.offered and '*' or '') .. table.concat(lines, '\n')
  redis.pcall('SET', KEYS[3], text, 'PX', string.format('%d', 30000 - (waiters.offered or 0)))
end

local function find(waiters, holder)
  for i, w in ipairs(waiters) do
    if w.holder == holder then return i end
  end
end

local function remove(waiters, i)
  if i then table.remove(waiters, i) end
  if i == 1 then waiters.offered = nil end
end

local function join(waiters, new)
  local i = find(waiters, new.holder)
  if i then
    waiters[i].waker, waiters[i].label = new.waker, new.label
    return
  end
  i = #waiters + 1
  while i > 1 do
    local w = waiters[i - 1]
    if tonumber(w.ticket) < tonumber(new.ticket) or w.ticket == new.ticket and w.holder < new.holder then break end
    i = i - 1
  end
  table.insert(waiters, i, new)
  if i == 1 then waiters.offered = nil end
end

-- tell sends a hint, and returns false if the waiter is known to be gone. See grant.lua.
local function tell(w, hint)
  local sure, waker = string.match(w.waker, '^(!?)(.+)$')
  if not waker then return true end
  local channel = string.match(KEYS[1], '^[^{]*') .. 'wake:'
  return redis.pcall('PUBLISH', channel .. waker, hint .. w.holder) ~= 0 or sure == ''
end

-- offer keeps the free lock for the first live waiter, for half a second, and returns that
-- waiter. It returns nothing if nobody is ahead of the holder me.
local function offer(waiters, me)
  while waiters[1] and waiters[1].holder ~= me do
    if not waiters.offered and tell(waiters[1], ':now ') then
      waiters.offered = 0
      if waiters[2] then tell(waiters[2], ':soon ') end
    end
    if waiters.offered and waiters.offered < 500 then return waiters[1] end
    remove(waiters, 1)
  end
end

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
