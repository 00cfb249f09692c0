-- KEYS[1] is the resource's hash; the other keys are those of the commands.
-- ARGV: mark, lane, sequence number, then each command as its length and words, then ''.
-- Returns the mark as a refusal, or else the replies up to the first error.
local stored = redis.call('HMGET', KEYS[1], 'mark', ARGV[2])
if stored[1] ~= ARGV[1] then return stored[1] or '' end

-- A lane's receipt is SEQUENCE:REPLIES of its latest call.
if stored[2] then
  local seq, at = string.match(stored[2], '^(%d+):()')
  if seq == ARGV[3] then return cjson.decode(string.sub(stored[2], at)) end
  if tonumber(seq) > tonumber(ARGV[3]) then return redis.error_reply('ERR overtaken by a later call') end
end

local replies, i = {}, 4
while i < #ARGV do
  local last = i + tonumber(ARGV[i])
  local reply = redis.pcall(unpack(ARGV, i + 1, last))
  -- cjson keeps 14 digits. Only counters have more, and are read again as text.
  if type(reply) == 'number' and (reply >= 1e14 or reply <= -1e14) then
    if ARGV[i + 1] == 'hincrby' then
      reply = redis.call('HGET', ARGV[i + 2], ARGV[i + 3])
    else
      reply = redis.call('GET', ARGV[i + 2])
    end
  end
  replies[#replies + 1] = reply
  if type(reply) == 'table' and reply.err then break end
  i = last + 1
end
redis.call('HSET', KEYS[1], ARGV[2], ARGV[3] .. ':' .. cjson.encode(replies))
return replies
