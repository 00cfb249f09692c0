










local lock = redis.call('GET', KEYS[1])
if not lock then return 'absent' end
if lock ~= ARGV[1] then return 'taken' end
local ttl = tonumber(ARGV[2])
local ttlLeft = redis.call('PTTL', KEYS[1])
if ttlLeft > ttl then ttl = ttlLeft end
redis.call('PEXPIRE', KEYS[1], ttl)
return 'renewed'
