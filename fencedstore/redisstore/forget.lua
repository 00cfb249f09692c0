-- Deletes the hashes of resources, except those whose mark has changed since the caller read it.
-- It first raises the floor to the highest ID that it deletes. See prelude.lua for the terms.
--
-- KEYS[1]    the floor
-- KEYS[2..]  the hashes
-- ARGV[i]    the mark that the caller has read from KEYS[i + 1]
--
-- Replies:
--   3        The number of deleted hashes.
--   {"abc"}  The floor, which is malformed. Nothing was deleted.
local floor = redis.pcall('GET', KEYS[1])
if isError(floor) then return reject(floor.err) end
if floor and string.match(floor, '^%d+()$') ~= 20 then return {floor} end

local unchanged = {}
for i = 2, #KEYS do
  if redis.pcall('HGET', KEYS[i], 'mark') == ARGV[i - 1] then
    unchanged[#unchanged + 1] = KEYS[i]
    local id = string.sub(ARGV[i - 1], 1, 19)
    if not floor or id > floor then floor = id end
  end
end
if #unchanged == 0 then return 0 end

-- At maxmemory, Redis rejects a script only if its first write needs memory. So an HDEL of a field
-- that does not exist lets the SET through.
local written = redis.pcall('HDEL', unchanged[1], '')
if not isError(written) then written = redis.pcall('SET', KEYS[1], floor) end
if isError(written) then return reject(written.err) end
return redis.call('DEL', unpack(unchanged))
