




































local lock, ttl = redis.call('GET', KEYS[1]), ARGV[3]
local rivalFence, ttlLeft, label -- rivalFence is set if another caller has the lock or the offer
if lock then
  local holder, lockFence
  holder, lockFence, label = string.match(lock, '^([^:]+):([1-9]%d*):(.*)$')
  if not holder then return 'broken lock' end
  ttlLeft = redis.call('PTTL', KEYS[1])
  if holder ~= ARGV[1] then
    rivalFence = lockFence
  else


    if ttlLeft > tonumber(ttl) then ttl = ttlLeft end
    if lockFence == ARGV[4] and redis.call('GET', KEYS[2]) then
      redis.call('PEXPIRE', KEYS[1], ttl)
      return 'granted ' .. lockFence
    end
  end
end



if not rivalFence then
  local counter = redis.call('GET', KEYS[2])
  if counter and counter ~= '0' and not string.find(counter, '^[1-9]%d*$') then
    return 'broken counter'
  end


  if #ARGV[5] > 18 or counter and tonumber(counter) >= tonumber(ARGV[4]) then




local function below(a, b)
  local x, y = tonumber(a), tonumber(b)
  if x ~= y then return x < y end
  if #a ~= #b then return #a < #b end

  x, y = tonumber(string.sub(a, 1, 10)), tonumber(string.sub(b, 1, 10))
  if x ~= y then return x < y end
  return #a > 10 and tonumber(string.sub(a, 11)) < tonumber(string.sub(b, 11))
end

    if not below(ARGV[5], '4611686018427387904') then return 'broken fence' end -- 2^62
    if counter and not below(counter, ARGV[4]) then return 'behind ' .. counter end
  end
end



if rivalFence and ARGV[7] or not lock and redis.call('GET', KEYS[3]) then



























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
  if ARGV[7] then
    addWaiter(waiters, {rank = ARGV[7], holder = ARGV[1], waker = ARGV[8], label = ARGV[2]})
  end
  local earlierWaiter = not lock and offerLock(waiters, ARGV[1])
  if earlierWaiter then

    rivalFence, ttlLeft, label = earlierWaiter.rank, 500 - waiters.offerAge, earlierWaiter.label
  else
    waiters.offerAge = nil -- the lock is held, or goes to the caller now
  end
  local index = findWaiter(waiters, ARGV[1])
  if not rivalFence then removeWaiter(waiters, index) end
  writeWaiters(waiters)
  if rivalFence and ARGV[7] then
    return 'queued ' .. rivalFence .. ' ' .. ttlLeft .. ' ' .. (index - 1) .. ' ' .. label
  end
end
if rivalFence then return 'held ' .. rivalFence .. ' ' .. ttlLeft .. ' ' .. label end


if lock then redis.call('PEXPIRE', KEYS[1], ttl) end -- for maxmemory; see acquire.lua
redis.call('SET', KEYS[2], ARGV[5], 'PX', ARGV[6])
redis.call('SET', KEYS[1], ARGV[1] .. ':' .. ARGV[4] .. ':' .. ARGV[2], 'PX', ttl)
return 'granted ' .. ARGV[4]
