-- below reports whether fence a is less than fence b. Both are decimal strings of up to 19 digits.
--
-- Lua rounds numbers above 2^53. Rounding can make two different numbers equal, but never reverses
-- their order.
local function below(a, b)
  local x, y = tonumber(a), tonumber(b)
  if x ~= y then return x < y end
  if #a ~= #b then return #a < #b end
  -- Compare the first 10 digits, and then the rest. Each part is small enough to be exact.
  x, y = tonumber(string.sub(a, 1, 10)), tonumber(string.sub(b, 1, 10))
  if x ~= y then return x < y end
  return #a > 10 and tonumber(string.sub(a, 11)) < tonumber(string.sub(b, 11))
end
