-- This file precedes each script of the package.
--
-- A fence identifies one holder of a resource's lock, by a rising ID and the holder's secret. Each
-- resource has a hash fencedstore:{HASH TAG}:RESOURCE, such as fencedstore:{job}:job. Its fields are:
--   mark     The newest claim, "0000000000000000041:9b74...": the fence ID in 19 digits, a colon,
--            and a digest of the holder's secret in 32 hex digits. Only that fence may write.
--   claimed  The server's time of that claim or of its last write, in seconds: "1796115600".
--            Store.Forget uses it to find idle resources.
-- All other fields are receipts of recent calls; see exec.lua.
--
-- The floor, such as fencedstore:{3560}floor, is the highest ID that forget.lua has deleted:
-- "0000000000000000041". It keeps old holders from claiming a resource whose hash is gone. A
-- Cluster has one floor for each hash slot, and the number in braces hashes to that slot.
--
-- IDs are padded and compared as text, because Lua's numbers are exact only up to 2^53. In the
-- pattern '^%d+()', the parentheses capture the position after the digits, so 20 means 19 digits.

-- isError reports whether a reply of redis.pcall is an error.
local function isError(reply) return type(reply) == 'table' and reply.err ~= nil end

-- reject returns the error reply of a script that has changed nothing. Its suffix tells isRejection
-- in delivery.go that the outcome is known.
local function reject(message)
  -- Redis 6.2 reports "@user_script: 12: -READONLY ...". go-redis needs the code at the start.
  message = string.match(message, '^@user_script: %d+: %-(.-)%s*$') or message
  return redis.error_reply(message .. ' (nothing was changed)')
end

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
