-- KEYS[1] the key of another library's lock
-- ARGV[1] the caller's value  ARGV[2] lease in ms
--
-- granted | held <ms left>
--
-- SET NX PX, as that library sends it, but safe to repeat.
local lock = redis.call('GET', KEYS[1])
if lock and lock ~= ARGV[1] then
  return 'held ' .. string.format('%d', redis.call('PTTL', KEYS[1]))
end
redis.call('SET', KEYS[1], ARGV[1], 'PX', ARGV[2])
return 'granted'
