

























local lock, ttl = redis.call('GET', KEYS[1]), ARGV[3]
if not lock then return 'absent' end
local holder, newestFence, label = string.match(lock, '^([^:]+):([1-9]%d*):(.*)$')
if not holder then return 'broken lock' end
local ttlLeft = redis.call('PTTL', KEYS[1])
if holder == ARGV[1] then


  if ttlLeft > tonumber(ttl) then ttl = ttlLeft end
  if newestFence == ARGV[4] then
    redis.call('PEXPIRE', KEYS[1], ttl)
    return 'granted ' .. newestFence
  end
elseif holder ~= ARGV[5] then
  return 'held ' .. newestFence .. ' ' .. ttlLeft .. ' ' .. label
end




local function below(a, b)
  local x, y = tonumber(a), tonumber(b)
  if x ~= y then return x < y end
  if #a ~= #b then return #a < #b end

  x, y = tonumber(string.sub(a, 1, 10)), tonumber(string.sub(b, 1, 10))
  if x ~= y then return x < y end
  return #a > 10 and tonumber(string.sub(a, 11)) < tonumber(string.sub(b, 11))
end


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

  local passedTTL = redis.call('PTTL', KEYS[3])
  redis.call('SET', KEYS[3], oldFence, 'PX', math.max(ttlLeft, passedTTL, 1))
end
redis.call('SET', KEYS[1], ARGV[1] .. ':' .. ARGV[4] .. ':' .. ARGV[2], 'PX', ttl)
return 'granted ' .. ARGV[4]
