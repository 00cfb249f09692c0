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
    local function below(a, b)
  local x, y = tonumber(a), tonumber(b)
  if x ~= y then return x < y end -- rounding makes numbers equal, never swaps them
  if #a ~= #b then return #a < #b end
  x, y = tonumber(string.sub(a, 1, 10)), tonumber(string.sub(b, 1, 10))
  if x ~= y then return x < y end
  return #a > 10 and tonumber(string.sub(a, 11)) < tonumber(string.sub(b, 11))
end

    if below(ARGV[2], fence) then reply = 'taken' end
  end
  if reply == 'released' then redis.call('DEL', KEYS[1]) end
end
if KEYS[3] and redis.call('GET', KEYS[3]) then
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
  if done then remove(waiters, find(waiters, ARGV[1])) end
  if lock then waiters.offered = nil end
  if reply ~= 'taken' then offer(waiters) end
  writeWaiters(waiters)
end
return reply
