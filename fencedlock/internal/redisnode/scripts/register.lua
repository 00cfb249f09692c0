-- Records that a quorum uses this node, so that Locker.Check can detect clients that are configured
-- with different nodes.
--
-- KEYS[1]  fenced:quorums, a string with one line for each of up to eight quorums, newest first.
--          A line is the quorum's ID, a space, and JSON:
--            6b1d {"at":"2026-12-01T09:00:00Z","members":[{"addr":"r1:6379","run_id":"e07a"},...]}
-- ARGV[1]  the caller's line, which replaces any line with the same ID
-- ARGV[2]  the key's TTL, in ms
--
-- The reply is the key's new value, even if the node refuses to store it.
local idPrefix, lines = string.match(ARGV[1], '^%S+ '), {ARGV[1]}
for line in string.gmatch(redis.call('GET', KEYS[1]) or '', '[^\n]+') do
  if #lines < 8 and string.sub(line, 1, #idPrefix) ~= idPrefix then lines[#lines + 1] = line end
end
local text = table.concat(lines, '\n')
redis.pcall('SET', KEYS[1], text, 'PX', ARGV[2])
return text
