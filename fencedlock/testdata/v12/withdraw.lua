















local lock, reply = redis.call('GET', KEYS[1]), 'absent'
local allFences = ARGV[2] == '9223372036854775807' -- 2^63 - 1
if lock then
  local holder, fence = string.match(lock, '^([^:]+):([1-9]%d*):')
  reply = holder == ARGV[1] and 'released' or 'taken'
  if reply == 'released' and not allFences then




local function below(a, b)
  local x, y = tonumber(a), tonumber(b)
  if x ~= y then return x < y end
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


local function findWaiter(waiters, holder)
  for i, waiter in ipairs(waiters) do
    if waiter.holder == holder then return i end
  end
end


local function removeWaiter(waiters, i)
  if i then table.remove(waiters, i) end
  if i == 1 then waiters.offerAge = nil end
end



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



local function sendHint(waiter, hint)
  local mode, channelID = string.match(waiter.waker, '^(!?)(.+)$')
  if not channelID then return true end -- the waiter only polls
  local channelPrefix = string.match(KEYS[1], '^[^{]*') .. 'wake:'
  return redis.pcall('PUBLISH', channelPrefix .. channelID, hint .. waiter.holder) ~= 0 or mode == ''
end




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

  local waiters = readWaiters()
  if allFences then removeWaiter(waiters, findWaiter(waiters, ARGV[1])) end
  if lock then waiters.offerAge = nil end -- the lock was held, so any stored offer is outdated
  if reply ~= 'taken' then offerLock(waiters) end
  writeWaiters(waiters)
end
return reply
