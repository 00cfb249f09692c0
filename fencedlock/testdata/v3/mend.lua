-- KEYS[1] the lock  KEYS[2] the counter; see acquire.lua
-- ARGV[1] the whole value that the lock has at a majority
-- ARGV[2] lease in ms
-- ARGV[3] the newest fence that this tenure has reserved
-- ARGV[4] for how long the counter stays, in ms
--
-- renewed | taken
--
-- Puts a lock that a majority keeps also into a node that was not there when it
-- was acquired, or has lost it since. It issues no fence, so that the counter may be
-- anywhere, and it never lowers it: others who wait, and withdraw, have driven it up.
if redis.call('GET', KEYS[1]) then return 'taken' end
local counter = redis.call('GET', KEYS[2])
if counter and counter ~= '0' and not string.find(counter, '^[1-9]%d*$') then return 'taken' end
local function below(a, b)
  local x, y = tonumber(a), tonumber(b)
  if x ~= y then return x < y end -- rounding makes numbers equal, never swaps them
  if #a ~= #b then return #a < #b end
  x, y = tonumber(string.sub(a, 1, 10)), tonumber(string.sub(b, 1, 10))
  if x ~= y then return x < y end
  return #a > 10 and tonumber(string.sub(a, 11)) < tonumber(string.sub(b, 11))
end

if not counter or below(counter, ARGV[3]) then redis.call('SET', KEYS[2], ARGV[3], 'PX', ARGV[4]) end
redis.call('SET', KEYS[1], ARGV[1], 'PX', ARGV[2])
return 'renewed'
