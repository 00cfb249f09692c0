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

-- Deletes the hashes of resources, except those whose mark has changed since the caller read it.
-- It first raises the floor to the highest ID that it deletes. See prelude.lua for the terms.
--
-- KEYS[1]    the floor
-- KEYS[2..]  the hashes
-- ARGV[i]    the mark that the caller has read from KEYS[i + 1]
--
-- Replies:
--   3        The number of deleted hashes.
--   {"abc"}  The floor, which is malformed. Nothing was deleted.
local floor = redis.pcall('GET', KEYS[1])
if isError(floor) then return reject(floor.err) end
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

-- At maxmemory, Redis rejects a script only if its first write needs memory. So an HDEL of a field
-- that does not exist lets the SET through.
local written = redis.pcall('HDEL', unchanged[1], '')
if not isError(written) then written = redis.pcall('SET', KEYS[1], floor) end
if isError(written) then return reject(written.err) end
return redis.call('DEL', unpack(unchanged))
