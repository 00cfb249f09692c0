









local idPrefix, lines = string.match(ARGV[1], '^%S+ '), {ARGV[1]}
for line in string.gmatch(redis.call('GET', KEYS[1]) or '', '[^\n]+') do
  if #lines < 8 and string.sub(line, 1, #idPrefix) ~= idPrefix then lines[#lines + 1] = line end
end
local text = table.concat(lines, '\n')
redis.pcall('SET', KEYS[1], text, 'PX', ARGV[2])
return text
