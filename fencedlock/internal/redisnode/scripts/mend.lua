-- Repairs one node of a quorum: copies a lock that is held on a majority to a node that missed the
-- acquire, or has lost the lock since. See acquire.lua for the terms.
--
-- The fence has won its vote already. So unlike propose.lua, this script accepts a fence that is
-- not above the counter, which the failed proposals of other callers may have raised. It never
-- lowers the counter.
--
-- KEYS[1]  the lock
-- KEYS[2]  the counter
-- ARGV[1]  the lock's value, "3f9c:41:web-1/812"
-- ARGV[2]  the lease, in ms
-- ARGV[3]  the highest fence that was granted or reserved with the lock
-- ARGV[4]  the counter's TTL, in ms
--
-- Replies:
--   renewed  The lock was copied.
--   taken    The node has a lock already, or its counter is malformed. Nothing has changed.
if redis.call('GET', KEYS[1]) then return 'taken' end
local counter = redis.call('GET', KEYS[2])
if counter and counter ~= '0' and not string.find(counter, '^[1-9]%d*$') then return 'taken' end
-- include below.lua

if not counter or below(counter, ARGV[3]) then
  redis.call('SET', KEYS[2], ARGV[3], 'PX', ARGV[4])
end
redis.call('SET', KEYS[1], ARGV[1], 'PX', ARGV[2])
return 'renewed'
