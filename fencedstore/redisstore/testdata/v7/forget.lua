-- This text precedes each script.
local function failed(reply) return type(reply) == 'table' and reply.err ~= nil end

-- reject is the error of a script that has changed nothing. isRejection knows the suffix.
local function reject(text)
  -- Redis 6.2 puts the script's position before codes such as READONLY, where go-redis misses them.
  text = string.match(text, '^@user_script: %d+: %-(.-)%s*$') or text
  return redis.error_reply(text .. ' (nothing was changed)')
end

-- KEYS[1] is a floor, and KEYS[i + 1] a hash whose mark was ARGV[i].
-- Deletes the hashes that still have these marks, and returns their number, or a list with a damaged floor.
local floor = redis.pcall('GET', KEYS[1])
if failed(floor) then return reject(floor.err) end
if floor and string.match(floor, '^%d+()$') ~= 20 then return {floor} end

local unchanged = {}
for i = 2, #KEYS do
  if redis.pcall('HGET', KEYS[i], 'mark') == ARGV[i - 1] then
    unchanged[#unchanged + 1] = KEYS[i]
    local id = string.sub(ARGV[i - 1], 1, 19)
    if not floor or id > floor then floor = id end
  end
end
if #unchanged == 0 then return 0 end

-- After an HDEL of nothing, a full server accepts the SET.
local step = redis.pcall('HDEL', unchanged[1], '')
if not failed(step) then step = redis.pcall('SET', KEYS[1], floor) end
if failed(step) then return reject(step.err) end
return redis.call('DEL', unpack(unchanged))
