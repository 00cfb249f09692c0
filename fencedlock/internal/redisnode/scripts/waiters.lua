-- Functions that keep the order of waiters on one node of a quorum. propose.lua and withdraw.lua
-- include this file.
--
-- A node cannot grant the lock to a waiter, because that takes a majority. Instead it offers the
-- free lock to the first waiter: it wakes that waiter, and refuses later callers for 500 ms
-- (backend.FirstLease). A waiter that does not take the lock in that time is dropped, until it
-- polls again.
--
-- KEYS[3], fenced:{job}:waiters, is a string with a line rank:holder:waker:label for each waiter:
--
--   *1796115600000000:a71e:!5d02:web-2/407
--   1796115600250000:c4b8::web-3/96
--
-- The rank is the waiter's clock when it began to wait, in microseconds. Requests reach the nodes
-- in different orders, so each node sorts by rank and then by holder, and all agree on who is first.
-- The waker names a Pub/Sub channel as in grant.lua, here fenced:wake:5d02.
--
-- The key's TTL is 30 s. A leading "*" means that the lock is on offer to the first waiter. The TTL
-- then counts from the start of the offer, and so tells the offer's age without TIME, which some
-- servers refuse in scripts.
--
-- The messages on a waiter's channel are:
--   ":now a71e"   The lock is on offer to waiter a71e, which should run propose.lua now.
--   ":soon c4b8"  Waiter c4b8 is second. It should poll in 500 ms, in case the offer lapses.

-- readWaiters returns the list of waiters. The list's field offerAge is the age of the offer in ms,
-- or nil if there is no offer.
local function readWaiters()
  local text, waiters = redis.call('GET', KEYS[3]) or '', {}
  for rank, holder, waker, label in string.gmatch(text, '([1-9]%d*):([^:\n]+):([^:\n]*):([^\n]*)') do
    waiters[#waiters + 1] = {rank = rank, holder = holder, waker = waker, label = label}
  end
  if string.sub(text, 1, 1) == '*' then
    waiters.offerAge = math.max(30000 - redis.call('PTTL', KEYS[3]), 0)
  end
  return waiters
end

-- writeWaiters stores the first 32 waiters. A later one is stored when it polls and there is room.
-- A failed SET, as at maxmemory, is ignored: it affects only the order in which waiters are served.
local function writeWaiters(waiters)
  if #waiters == 0 then return redis.call('DEL', KEYS[3]) end
  local lines = {}
  for i = 1, math.min(#waiters, 32) do
    local waiter = waiters[i]
    lines[i] = waiter.rank .. ':' .. waiter.holder .. ':' .. waiter.waker .. ':' .. waiter.label
  end
  local text = (waiters.offerAge and '*' or '') .. table.concat(lines, '\n')
  redis.pcall('SET', KEYS[3], text, 'PX', string.format('%d', 30000 - (waiters.offerAge or 0)))
end

-- findWaiter returns the index of holder, or nil.
local function findWaiter(waiters, holder)
  for i, waiter in ipairs(waiters) do
    if waiter.holder == holder then return i end
  end
end

-- removeWaiter removes the waiter at index i, which may be nil. An offer to that waiter ends.
local function removeWaiter(waiters, i)
  if i then table.remove(waiters, i) end
  if i == 1 then waiters.offerAge = nil end
end

-- addWaiter inserts a waiter by its rank, or updates a waiter that is listed already. A new first
-- waiter ends the offer to the previous one.
local function addWaiter(waiters, new)
  local i = findWaiter(waiters, new.holder)
  if i then
    waiters[i].waker, waiters[i].label = new.waker, new.label
    return
  end
  i = #waiters + 1
  while i > 1 do
    local ahead = waiters[i - 1]
    if tonumber(ahead.rank) < tonumber(new.rank)
        or ahead.rank == new.rank and ahead.holder < new.holder then
      break
    end
    i = i - 1
  end
  table.insert(waiters, i, new)
  if i == 1 then waiters.offerAge = nil end
end

-- sendHint publishes hint and the waiter's holder. It returns false if the waiter is known to be
-- dead: its waker has the mode "!", and its channel has no subscriber.
local function sendHint(waiter, hint)
  local mode, channelID = string.match(waiter.waker, '^(!?)(.+)$')
  if not channelID then return true end -- the waiter only polls
  local channelPrefix = string.match(KEYS[1], '^[^{]*') .. 'wake:'
  return redis.pcall('PUBLISH', channelPrefix .. channelID, hint .. waiter.holder) ~= 0 or mode == ''
end

-- offerLock starts or continues the offer of a free lock, and returns the waiter that has the offer.
-- caller is the holder that runs propose.lua, if any. The result is nil if no waiter is left, or if
-- the caller itself is first.
local function offerLock(waiters, caller)
  while waiters[1] and waiters[1].holder ~= caller do
    if not waiters.offerAge and sendHint(waiters[1], ':now ') then
      waiters.offerAge = 0
      if waiters[2] then sendHint(waiters[2], ':soon ') end
    end
    if waiters.offerAge and waiters.offerAge < 500 then return waiters[1] end
    removeWaiter(waiters, 1) -- the waiter is dead, or has let its offer lapse
  end
end
