




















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
  if x ~= y then return x < y end
  if #a ~= #b then return #a < #b end

  x, y = tonumber(string.sub(a, 1, 10)), tonumber(string.sub(b, 1, 10))
  if x ~= y then return x < y end
  return #a > 10 and tonumber(string.sub(a, 11)) < tonumber(string.sub(b, 11))
end




local function counterTTLAt(fence)
  local lead = math.floor((tonumber(fence) - tonumber(clock)) / 1000)
  if lead <= 0 then return counterTTL end
  return string.format('%.0f', tonumber(counterTTL) + math.min(lead, 3153600000000)) -- 100 years
end






local function issueFence(fence, reserve)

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

  if not reserve or not below(fence, '4611686018427387000') then return fence, '' end
  redis.call('INCRBY', KEYS[2], reserve)
  return fence, ' ' .. reserve
end


local function publish(mode, channelID, message)
  if mode == '#' then
    local channelPrefix = string.sub(KEYS[1], 1, -5) .. 'wake:' -- the key without "lock"
    return redis.pcall('SPUBLISH', channelPrefix .. channelID, message)
  end
  local channelPrefix = string.match(KEYS[1], '^[^{]*') .. 'wake:' -- the key up to "{"
  return redis.pcall('PUBLISH', channelPrefix .. channelID, message)
end



local function hintSoon()
  local entry = redis.pcall('LINDEX', KEYS[3], 0)
  if type(entry) ~= 'string' then return end
  local holder, mode, channelID = string.match(entry, '^([^:]+):([!#]?)([^:]+):')
  if holder then publish(mode, channelID, ':soon ' .. holder) end
end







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



      if mode ~= '' then subscribers = publish(mode, channelID, '?') end
      if type(subscribers) ~= 'number' then subscribers = 1 end
      if subscribers > 0 then publish(mode, channelID, holder .. ' ' .. fence .. reserved) end
    end

    if subscribers > 0 then


      if tonumber(ttl) > 500 then ttl = '500' end
      redis.call('SET', KEYS[1], holder .. ':' .. fence .. ':' .. label, 'PX', ttl)
      hintSoon()
      return holder, label, ttl
    end
  end
end

redis.call('PEXPIRE', KEYS[1], '500') -- for maxmemory; see acquire.lua
local fence, reserved = issueFence(ARGV[2], 7)

if not fence or not grant(fence, reserved) then redis.call('DEL', KEYS[1]) end
return 'released'
