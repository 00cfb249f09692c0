-- Runs a batch of commands at most once, and only if the marks accept the caller's fences. See
-- prelude.lua for the terms.
--
-- A call is identified by a lane, which is a random ID such as "K7QX", and a sequence number. A
-- lane makes one call at a time. In the first fence's hash, the field named after the lane holds
-- the receipt of the lane's latest call: its sequence number, and its replies as JSON.
--
--   7:[{"ok":"OK"},3]  Call 7 has run, with the replies OK and 3.
--   7:                 Call 7 has run. The whole receipt is too long for the hash, and is in the
--                      replies key, fencedstore:{job}replies:K7QX, until that key expires.
--                      A script that fails midway also leaves this receipt.
--
-- KEYS       the hash of each fence, then the keys of the batch, then the replies key, if any
-- ARGV[1]    the lane
-- ARGV[2]    the sequence number
-- ARGV[3]    the TTL of the replies key in ms, or 0 if there is no such key
-- ARGV[4]    1 if a command needs memory, or else 0
-- ARGV[5]    1 to stop at the first failed command, or else 0
-- ARGV[6]    the number of fences
-- ARGV[7]    the number of required fences, which come first: the call's own, and those of the
--            context's locks that list this store. The others need not have been claimed here.
-- ARGV[8..]  the mark of each fence, and then the commands. Each command begins with its length:
--            3 set k v 2 incr n. The last argument belongs to prelude.lua.
--
-- Replies:
--   {OK, 3}                          The reply of each command that has run.
--   0                                The call has run before, but its replies are gone.
--   "0:0000000000000000042:e1c8..."  The fence at index 0 is refused. Its resource has this mark.
--   "0:"                             The fence at index 0 is refused. Its resource has no mark.
--   an error from reject             This attempt has changed nothing.
local lane, seq, receiptTTL = ARGV[1], ARGV[2], ARGV[3]
local needsMemory, stopAtError = ARGV[4] == '1', ARGV[5] == '1'
local numFences, numRequired = tonumber(ARGV[6]), ARGV[7]
local numSettings, repliesKey = 7, receiptTTL ~= '0' and KEYS[#KEYS]

local stored = redis.pcall('HMGET', KEYS[1], 'mark', lane)
if stored.err then return reject(stored.err) end

-- Step 1: if the call is a retry of one that has run, return the saved replies. A newer claim
-- deletes the receipts, so a retry that step 2 refuses may have run before.
local seqPrefix = seq .. ':'
if stored[2] then
  local receipt = stored[2]
  local latestSeq = string.match(receipt, '^%d+')
  if tonumber(latestSeq) > tonumber(seq) then return reject('ERR overtaken by a later call') end
  if latestSeq == seq then
    if receipt == seqPrefix then receipt = repliesKey and redis.call('GET', repliesKey) end
    if not receipt or string.sub(receipt, 1, #seqPrefix) ~= seqPrefix then return 0 end
    return cjson.decode(string.sub(receipt, #seqPrefix + 1))
  end
end

-- Step 2: check each fence against its resource's mark. A required fence must equal the mark.
-- Another fence may also be unclaimed: there is no mark, or a well-formed one with a lower ID.
for i = 1, numFences do
  local callerMark, mark = ARGV[numSettings + i], stored[1]
  if i > 1 then mark = redis.pcall('HGET', KEYS[i], 'mark') end
  if mark ~= callerMark then
    if isError(mark) then return reject(mark.err) end
    local unclaimed = not mark
      or #mark == #callerMark
        and string.match(mark, '^%d+():%x+$') == 20
        and string.sub(mark, 1, 19) < string.sub(callerMark, 1, 19)
    if i <= tonumber(numRequired) or not unclaimed then return (i - 1) .. ':' .. (mark or '') end
  end
end

-- These are the commands that the store supports, but Redis 6.2 lacks.
local newerCommands = [[ delex delifeq expiretime hexpire hexpireat hgetdel hgetex hpersist hpexpire
  hpexpireat hsetex lmpop msetex pexpiretime spublish xackdel xcfgset xdelex zmpop ]]

-- isKnown reports whether a server without acl_check_cmd has a command. Redis 6.2 is not the only
-- such server, so isKnown tests a newer command by calling it without arguments. The call always
-- fails, and the error tells whether the command exists.
local function isKnown(name)
  if not string.find(newerCommands, '%s' .. name .. '%s') then return true end
  local reply = redis.pcall(name)
  return not (isError(reply) and string.find(reply.err, 'Unknown Redis command'))
end

-- Step 3: like MULTI, run nothing if any command is unknown or denied, because Redis cannot roll
-- back. Redis 6.2 cannot check the ACL in advance, so there a denied command fails in step 5.
local firstCommand = numSettings + numFences + 1
local i = firstCommand
while i < #ARGV do
  local lastWord = i + tonumber(ARGV[i])
  local known, allowed
  if redis.acl_check_cmd then
    known, allowed = pcall(redis.acl_check_cmd, unpack(ARGV, i + 1, lastWord))
  else
    known, allowed = isKnown(ARGV[i + 1]), true
  end
  if not known then return reject("ERR the server cannot run this '" .. ARGV[i + 1] .. "' command") end
  if not allowed then return reject("NOPERM the user may not run this '" .. ARGV[i + 1] .. "' command") end
  i = lastWord + 1
end

-- Step 4: record the call before its commands run, so that no retry can run them again.
--
-- At maxmemory, Redis rejects a script only if its first write needs memory, as our HSET does. A
-- batch that needs no memory should still run, so it begins with an HDEL of a missing field.
local written = needsMemory or redis.pcall('HDEL', KEYS[1], '')
if isError(written) then return reject(written.err) end
-- Also update the field "claimed" of each fence, so that Store.Forget spares marks that are in use.
-- now is nil if the server denies TIME.
local now = redis.pcall('TIME')[1]
if now then
  written = redis.pcall('HSET', KEYS[1], lane, seqPrefix, 'claimed', now)
else
  written = redis.pcall('HSET', KEYS[1], lane, seqPrefix)
end
if isError(written) then return reject(written.err) end
for i = 2, now and numFences or 0 do
  if redis.call('HGET', KEYS[i], 'mark') == ARGV[numSettings + i] then
    redis.call('HSET', KEYS[i], 'claimed', now)
  end
end

-- preserveInteger turns an integer of more than 14 digits into a string, because cjson would round
-- it. Lua may have rounded the reply already, so the value of a counter is read again as text.
-- restoreIntegers in result.go converts the string back.
local function preserveInteger(reply, name, key, field)
  if type(reply) ~= 'number' or (reply < 1e14 and reply > -1e14) then return reply end
  if name == 'hincrby' then return redis.call('HGET', key, field) end
  if name == 'incr' or name == 'incrby' or name == 'decr' or name == 'decrby' then
    return redis.call('GET', key)
  end
  return string.format('%.0f', reply)
end

-- Step 5: run the commands.
local replies = {}
i = firstCommand
while i < #ARGV do
  local lastWord = i + tonumber(ARGV[i])
  local name, reply = ARGV[i + 1], redis.pcall(unpack(ARGV, i + 1, lastWord))
  if name == 'bitfield' then
    for n, value in ipairs(reply) do reply[n] = preserveInteger(value) end
  end
  replies[#replies + 1] = preserveInteger(reply, name, ARGV[i + 2], ARGV[i + 3]) or false
  if stopAtError and isError(reply) then break end
  i = lastWord + 1
end

-- Step 6: save the replies. By default, Redis stores a hash compactly only while no value exceeds
-- 64 bytes. So a longer receipt goes to the replies key, unless there is none or the ACL denies SET.
local receipt = seqPrefix .. cjson.encode(replies)
if #receipt <= 64 or not repliesKey or isError(redis.pcall('SET', repliesKey, receipt, 'PX', receiptTTL)) then
  redis.call('HSET', KEYS[1], lane, receipt)
end
return replies
