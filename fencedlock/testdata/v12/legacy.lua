












local lock = redis.call('GET', KEYS[1])
local value = ARGV[1] .. ':' .. ARGV[2] .. ':' .. ARGV[3]
if lock and lock ~= value then
  local holder, fence = string.match(lock, '^([^:]+):([1-9]%d*):')




local function below(a, b)
  local x, y = tonumber(a), tonumber(b)
  if x ~= y then return x < y end
  if #a ~= #b then return #a < #b end

  x, y = tonumber(string.sub(a, 1, 10)), tonumber(string.sub(b, 1, 10))
  if x ~= y then return x < y end
  return #a > 10 and tonumber(string.sub(a, 11)) < tonumber(string.sub(b, 11))
end



  if holder ~= ARGV[1] or not below(fence, ARGV[2]) then
    return 'held ' .. string.format('%d', redis.call('PTTL', KEYS[1]))
  end
end
redis.call('SET', KEYS[1], value, 'PX', ARGV[4])
return 'granted'
