-- Reads the state of a lock, without its secret holder. See acquire.lua for the terms.
--
-- KEYS[1]  the lock
-- KEYS[2]  the counter, which is reported as 0 if it is missing
-- KEYS[3]  the queue. A node of a quorum has none, and reports 0 entries.
--
-- Replies:
--   held 41 9500 2 48 web-1/812  web-1/812 has the lock with fence 41, for another 9500 ms.
--                                The queue has 2 entries, and the counter is 48.
--   free 2 48                    There is no lock. The queue has 2 entries, and the counter is 48.
--   broken lock                  The lock's value is malformed.
local lock = redis.call('GET', KEYS[1])
local queued = redis.call('LLEN', KEYS[3])
local counter = redis.call('GET', KEYS[2]) or '0'
if not lock then return 'free ' .. queued .. ' ' .. counter end
local fence, label = string.match(lock, '^[^:]+:([1-9]%d*):(.*)$')
if not fence then return 'broken lock' end
local ttlLeft = redis.call('PTTL', KEYS[1])
return 'held ' .. fence .. ' ' .. ttlLeft .. ' ' .. queued .. ' ' .. counter .. ' ' .. label
