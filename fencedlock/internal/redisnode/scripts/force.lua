-- Takes a lock from its holder by force, and gives it to the caller. See acquire.lua for the terms.
--
-- The lock keeps its fence: "3f9c:41:web-1/812" becomes "a71e:41:admin/77". To make the stores
-- refuse the old holder, ForceRelease then gets a higher fence from acquire.lua or propose.lua.
--
-- KEYS[1]  the lock
-- KEYS[2]  fenced:{job}:forced, which receives the lock's old value, "3f9c:41:web-1/812", for
--          why.lua. The key expires when the old lease would have ended.
-- ARGV[1]  the caller's holder
-- ARGV[2]  the caller's label
-- ARGV[3]  the lease, in ms
-- ARGV[4]  the fence of the lock to take
--
-- Replies:
--   granted 41              The caller has the lock.
--   held 42 9500 web-2/407  The lock has another fence, and is unchanged.
--   absent                  There is no lock.
--   broken lock             The lock's value is malformed.
local lock = redis.call('GET', KEYS[1])
if not lock then return 'absent' end
local holder, fence, label = string.match(lock, '^([^:]+):([1-9]%d*):(.*)$')
if not holder then return 'broken lock' end
if holder == ARGV[1] then return 'granted ' .. fence end -- a retry
local ttlLeft = redis.call('PTTL', KEYS[1])
if fence ~= ARGV[4] then return 'held ' .. fence .. ' ' .. ttlLeft .. ' ' .. label end

-- If the lock has no TTL, keep its old value for one day.
if ttlLeft <= 0 then ttlLeft = 86400000 end
redis.call('PEXPIRE', KEYS[1], ttlLeft) -- for maxmemory; see acquire.lua
redis.call('SET', KEYS[2], lock, 'PX', ttlLeft)
redis.call('SET', KEYS[1], ARGV[1] .. ':' .. fence .. ':' .. ARGV[2], 'PX', ARGV[3])
return 'granted ' .. fence
