-- This text precedes each script.
local function failed(reply) return type(reply) == 'table' and reply.err ~= nil end

-- reject is the error of a script that has changed nothing. isRejection knows the suffix.
local function reject(text)
  -- Redis 6.2 puts the script's position before codes such as READONLY, where go-redis misses them.
  text = string.match(text, '^@user_script: %d+: %-(.-)%s*$') or text
  return redis.error_reply(text .. ' (nothing was changed)')
end

