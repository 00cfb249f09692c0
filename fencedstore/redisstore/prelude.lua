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

-- The last argument of each script is empty, or "skip" if the caller gave up before this attempt was
-- sent. delivery.go writes it.
if ARGV[#ARGV] == 'skip' then return reject('SKIPPED the caller has stopped waiting') end

