-- Takes the key of another lock library, to exclude that library's users during a migration. It
-- works like that library's SET NX PX, but is safe to retry. See acquire.lua for the terms.
--
-- KEYS[1]  the other library's key. We store the same text as in our own locks,
--          "3f9c:41:web-1/812", so that renew.lua, keep.lua and withdraw.lua work on the key.
-- ARGV[1]  the caller's holder
-- ARGV[2]  the proposed fence
-- ARGV[3]  the caller's label
-- ARGV[4]  the lease, in ms
--
-- Replies:
--   granted    The caller has the key.
--   held 9500  The key is in use for another 9500 ms. The time is -1 if the key has no TTL.
local lock = redis.call('GET', KEYS[1])
local value = ARGV[1] .. ':' .. ARGV[2] .. ':' .. ARGV[3]
if lock and lock ~= value then
  local holder, fence = string.match(lock, '^([^:]+):([1-9]%d*):')
  -- include below.lua

  -- The caller may replace its own value, but only with a higher fence. A delayed copy of an
  -- earlier request thus undoes neither a newer proposal nor a release by keep.lua.
  if holder ~= ARGV[1] or not below(fence, ARGV[2]) then
    return 'held ' .. string.format('%d', redis.call('PTTL', KEYS[1]))
  end
end
redis.call('SET', KEYS[1], value, 'PX', ARGV[4])
return 'granted'
