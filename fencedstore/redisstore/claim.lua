-- Claims a resource: sets its mark if the new ID is higher. On a resource without a mark, the ID
-- must be above the floor. See prelude.lua for the terms.
--
-- KEYS[1]  the resource's hash
-- KEYS[2]  the floor; absent while the hash slot migrates
-- ARGV[1]  the new mark
--
-- Replies:
--   "0000000000000000041:9b74..."  The mark after the call. The claim holds if this is ARGV[1].
--   {"0000000000000000041"}        The floor, which has refused the claim.
--   an error from reject           Nothing has changed.
--
-- If the script reads a malformed mark or floor, it refuses the claim, and returns that value.
local id = string.sub(ARGV[1], 1, 19)
local mark = redis.pcall('HGET', KEYS[1], 'mark')
if isError(mark) then return reject(mark.err) end
if mark then
  if #mark ~= #ARGV[1] or string.match(mark, '^%d+():%x+$') ~= 20 then return mark end -- malformed
  if string.sub(mark, 1, 19) >= id then return mark end
else
  if not KEYS[2] then return reject('TRYAGAIN the floor cannot be read while its slot migrates') end
  local floor = redis.pcall('GET', KEYS[2])
  if isError(floor) then return reject(floor.err) end
  if floor and (string.match(floor, '^%d+()$') ~= 20 or floor >= id) then return {floor} end
end

local written = redis.pcall('HSET', KEYS[1], 'mark', ARGV[1])
if isError(written) then return reject(written.err) end
-- Older holders are refused from now on, so their retries cannot run twice. Delete their receipts.
for _, field in ipairs(redis.call('HKEYS', KEYS[1])) do
  if field ~= 'mark' then redis.call('HDEL', KEYS[1], field) end
end
-- The server may deny TIME. The field is optional, so the claim succeeds without it.
local now = redis.pcall('TIME')
if type(now) == 'table' and now[1] then redis.call('HSET', KEYS[1], 'claimed', now[1]) end
return ARGV[1]
