










local lock = redis.call('GET', KEYS[1])
local queued = redis.call('LLEN', KEYS[3])
local counter = redis.call('GET', KEYS[2]) or '0'
if not lock then return 'free ' .. queued .. ' ' .. counter end
local fence, label = string.match(lock, '^[^:]+:([1-9]%d*):(.*)$')
if not fence then return 'broken lock' end
local ttlLeft = redis.call('PTTL', KEYS[1])
return 'held ' .. fence .. ' ' .. ttlLeft .. ' ' .. queued .. ' ' .. counter .. ' ' .. label
