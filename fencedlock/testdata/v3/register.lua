-- KEYS[1] the quorums that use this server, a line each, the most recent first
-- ARGV[1] the caller's line, which begins with an ID and a space
-- ARGV[2] for how long the key stays, in ms
--
-- the lines, at most eight
local id, lines = string.match(ARGV[1], '^%S+ '), {ARGV[1]}
for line in string.gmatch(redis.call('GET', KEYS[1]) or '', '[^\n]+') do
  if #lines < 8 and string.sub(line, 1, #id) ~= id then lines[#lines + 1] = line end
end
local text = table.concat(lines, '\n')
redis.pcall('SET', KEYS[1], text, 'PX', ARGV[2])
return text
