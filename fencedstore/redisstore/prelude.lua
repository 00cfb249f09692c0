-- This text precedes each script.
local function failed(reply) return type(reply) == 'table' and reply.err ~= nil end

-- reject is the error of a script that has changed nothing. isRejection knows the suffix.
local function reject(text) return redis.error_reply(text .. ' (nothing was changed)') end

