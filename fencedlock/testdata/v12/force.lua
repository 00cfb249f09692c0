

















local lock = redis.call('GET', KEYS[1])
if not lock then return 'absent' end
local holder, fence, label = string.match(lock, '^([^:]+):([1-9]%d*):(.*)$')
if not holder then return 'broken lock' end
if holder == ARGV[1] then return 'granted ' .. fence end -- a retry
local ttlLeft = redis.call('PTTL', KEYS[1])
if fence ~= ARGV[4] then return 'held ' .. fence .. ' ' .. ttlLeft .. ' ' .. label end


if ttlLeft <= 0 then ttlLeft = 86400000 end
redis.call('PEXPIRE', KEYS[1], ttlLeft) -- for maxmemory; see acquire.lua
redis.call('SET', KEYS[2], lock, 'PX', ttlLeft)
redis.call('SET', KEYS[1], ARGV[1] .. ':' .. fence .. ':' .. ARGV[2], 'PX', ARGV[3])
return 'granted ' .. fence
