-- This text precedes each script.
local function failed(reply) return type(reply) == 'table' and reply.err ~= nil end

-- reject is the error of a script that has changed nothing. isRejection knows the suffix.
local function reject(text)
  -- Redis 6.2 puts the script's position before codes such as READONLY, where go-redis misses them.
  text = string.match(text, '^@user_script: %d+: %-(.-)%s*$') or text
  return redis.error_reply(text .. ' (nothing was changed)')
end

-- KEYS[1] is the resource's hash, and KEYS[2] its floor, which is left out while the slot migrates.
-- ARGV[1] is the new mark. Returns the mark afterwards, or as a refusal a list with the floor.
-- IDs are padded and compared as text, because Lua's numbers are exact only to 2^53.
local id = string.sub(ARGV[1], 1, 19)
local mark = redis.pcall('HGET', KEYS[1], 'mark')
if failed(mark) then return reject(mark.err) end
if mark then
  if #mark ~= #ARGV[1] or string.match(mark, '^%d+():%x+$') ~= 20 then return mark end
  if string.sub(mark, 1, 19) >= id then return mark end
else
  if not KEYS[2] then return reject('TRYAGAIN the floor cannot be read while its slot migrates') end
  local floor = redis.pcall('GET', KEYS[2])
  if failed(floor) then return reject(floor.err) end
  if floor and (string.match(floor, '^%d+()$') ~= 20 or floor >= id) then return {floor} end
end

local written = redis.pcall('HSET', KEYS[1], 'mark', ARGV[1])
if failed(written) then return reject(written.err) end
-- Older holders are refused from here on, so their receipts can go.
for _, field in ipairs(redis.call('HKEYS', KEYS[1])) do
  if field ~= 'mark' then redis.call('HDEL', KEYS[1], field) end
end
-- The time is for Forget, which can do without it.
local now = redis.pcall('TIME')
if type(now) == 'table' and now[1] then redis.call('HSET', KEYS[1], 'claimed', now[1]) end
return ARGV[1]
