
















if redis.call('GET', KEYS[1]) then return 'taken' end
local counter = redis.call('GET', KEYS[2])
if counter and counter ~= '0' and not string.find(counter, '^[1-9]%d*$') then return 'taken' end




local function below(a, b)
  local x, y = tonumber(a), tonumber(b)
  if x ~= y then return x < y end
  if #a ~= #b then return #a < #b end

  x, y = tonumber(string.sub(a, 1, 10)), tonumber(string.sub(b, 1, 10))
  if x ~= y then return x < y end
  return #a > 10 and tonumber(string.sub(a, 11)) < tonumber(string.sub(b, 11))
end

if not counter or below(counter, ARGV[3]) then
  redis.call('SET', KEYS[2], ARGV[3], 'PX', ARGV[4])
end
redis.call('SET', KEYS[1], ARGV[1], 'PX', ARGV[2])
return 'renewed'
