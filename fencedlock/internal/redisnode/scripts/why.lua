-- Tells a caller that has lost its lock whether force.lua took it.
--
-- KEYS[1]  fenced:{job}:forced; see force.lua
-- ARGV[1]  the value of the lost lock, "3f9c:41:web-1/812"
--
-- Replies:
--   forced  The lock was taken by force.
--   absent  There is no record of that.
return redis.call('GET', KEYS[1]) == ARGV[1] and 'forced' or 'absent'
