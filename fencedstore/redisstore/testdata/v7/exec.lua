-- This text precedes each script.
local function failed(reply) return type(reply) == 'table' and reply.err ~= nil end

-- reject is the error of a script that has changed nothing. isRejection knows the suffix.
local function reject(text)
  -- Redis 6.2 puts the script's position before codes such as READONLY, where go-redis misses them.
  text = string.match(text, '^@user_script: %d+: %-(.-)%s*$') or text
  return redis.error_reply(text .. ' (nothing was changed)')
end

-- KEYS: the hash of each fence, the keys of the commands, then the key for long replies, if any.
-- ARGV: the settings below, the mark of each fence, each command as its length and words, then ''.
-- Returns the replies; or 0 if they have expired; or as a refusal INDEX:MARK of a fence, from 0.
local lane, seq, ttl = ARGV[1], ARGV[2], ARGV[3] -- ttl is 0 without a key for long replies
local grows, stopAtError = ARGV[4] == '1', ARGV[5] == '1'
local fences, required = tonumber(ARGV[6]), ARGV[7]
local settings, longKey = 7, ttl ~= '0' and KEYS[#KEYS]

local stored = redis.pcall('HMGET', KEYS[1], 'mark', lane)
if stored.err then return reject(stored.err) end

-- A lane's receipt is SEQUENCE:REPLIES of its latest call. Long replies are in a key that expires.
local prefix = seq .. ':'
if stored[2] then
  local receipt = stored[2]
  local latest = string.match(receipt, '^%d+')
  if tonumber(latest) > tonumber(seq) then return reject('ERR overtaken by a later call') end
  if latest == seq then
    if receipt == prefix then receipt = longKey and redis.call('GET', longKey) end
    if not receipt or string.sub(receipt, 1, #prefix) ~= prefix then return 0 end
    return cjson.decode(string.sub(receipt, #prefix + 1))
  end
end

for i = 1, fences do
  local own, mark = ARGV[settings + i], stored[1]
  if i > 1 then mark = redis.pcall('HGET', KEYS[i], 'mark') end
  if mark ~= own then
    if failed(mark) then return reject(mark.err) end
    local unclaimed = not mark or #mark == #own and string.match(mark, '^%d+():%x+$') == 20
      and string.sub(mark, 1, 19) < string.sub(own, 1, 19)
    if i <= tonumber(required) or not unclaimed then return (i - 1) .. ':' .. (mark or '') end
  end
end

-- Redis 6.2 lacks acl_check_cmd and these commands. Other servers lack only acl_check_cmd, so
-- isKnown tries the command without arguments, which fails on every server.
local newerCommands = [[ delex delifeq expiretime hexpire hexpireat hgetdel hgetex hpersist hpexpire
  hpexpireat hsetex lmpop msetex pexpiretime spublish xackdel xcfgset xdelex zmpop ]]
local function isKnown(name)
  if not string.find(newerCommands, '%s' .. name .. '%s') then return true end
  local reply = redis.pcall(name)
  return not (failed(reply) and string.find(reply.err, 'Unknown Redis command'))
end

-- MULTI runs nothing if a command is unknown or denied. Redis 6.2 cannot foresee a denial.
local first = settings + fences + 1
local i = first
while i < #ARGV do
  local last = i + tonumber(ARGV[i])
  local known, allowed
  if redis.acl_check_cmd then
    known, allowed = pcall(redis.acl_check_cmd, unpack(ARGV, i + 1, last))
  else
    known, allowed = isKnown(ARGV[i + 1]), true
  end
  if not known then return reject("ERR the server cannot run this '" .. ARGV[i + 1] .. "' command") end
  if not allowed then return reject("NOPERM the user may not run this '" .. ARGV[i + 1] .. "' command") end
  i = last + 1
end

-- Redis checks maxmemory only at a script's first write, and only if that write can grow. An HDEL
-- of nothing therefore lets the commands through that cannot.
local begun = grows or redis.pcall('HDEL', KEYS[1], '')
if failed(begun) then return reject(begun.err) end
-- The time keeps Forget from the marks in use. A user may lack the right to TIME.
local now = redis.pcall('TIME')[1]
if now then
  begun = redis.pcall('HSET', KEYS[1], lane, prefix, 'claimed', now)
else
  begun = redis.pcall('HSET', KEYS[1], lane, prefix)
end
if failed(begun) then return reject(begun.err) end
for i = 2, now and fences or 0 do
  if redis.call('HGET', KEYS[i], 'mark') == ARGV[settings + i] then redis.call('HSET', KEYS[i], 'claimed', now) end
end

-- cjson keeps 14 digits of a number, and Lua 53 bits. Longer numbers become text.
local function exact(reply, name, key, field)
  if type(reply) ~= 'number' or (reply < 1e14 and reply > -1e14) then return reply end
  if name == 'hincrby' then return redis.call('HGET', key, field) end
  if name == 'incr' or name == 'incrby' or name == 'decr' or name == 'decrby' then return redis.call('GET', key) end
  return string.format('%.0f', reply)
end

local replies = {}
i = first
while i < #ARGV do
  local last = i + tonumber(ARGV[i])
  local name, reply = ARGV[i + 1], redis.pcall(unpack(ARGV, i + 1, last))
  if name == 'bitfield' then
    for n, value in ipairs(reply) do reply[n] = exact(value) end
  end
  replies[#replies + 1] = exact(reply, name, ARGV[i + 2], ARGV[i + 3]) or false
  if stopAtError and failed(reply) then break end
  i = last + 1
end

-- Up to 64 bytes keep the hash compact. A user who may not SET keeps long replies there too.
local receipt = prefix .. cjson.encode(replies)
if #receipt <= 64 or not longKey or failed(redis.pcall('SET', longKey, receipt, 'PX', ttl)) then
  redis.call('HSET', KEYS[1], lane, receipt)
end
return replies
