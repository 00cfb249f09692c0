













local lock = redis.call('GET', KEYS[1])
if not lock then return 'absent' end
if string.sub(lock, 1, #ARGV[1] + 1) ~= ARGV[1] .. ':' then return 'taken' end
redis.call('PEXPIRE', KEYS[1], ARGV[2]) -- also for maxmemory; see acquire.lua
redis.pcall('SET', KEYS[1], lock .. ' ', 'PX', ARGV[2])
return 'released'
