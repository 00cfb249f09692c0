-- KEYS[1] is the resource's hash, and ARGV[1] the new mark. Returns the mark afterwards.
-- IDs are padded and compared as text, because Lua's numbers are exact only to 2^53.
local mark = redis.call('HGET', KEYS[1], 'mark')
if mark then
  if #mark ~= #ARGV[1] or string.match(mark, '^%d+():%x+$') ~= 20 then return mark end
  if string.sub(mark, 1, 19) >= string.sub(ARGV[1], 1, 19) then return mark end
end
redis.call('HSET', KEYS[1], 'mark', ARGV[1])
-- Older holders are refused from here on, so their receipts can go.
for _, field in ipairs(redis.call('HKEYS', KEYS[1])) do
  if field ~= 'mark' then redis.call('HDEL', KEYS[1], field) end
end
return ARGV[1]
