-- KEYS: those of a counter. ARGV: by, ttl in ms. Returns the sum as text, because Lua numbers are not exact above 2^53.
local clear = apply_last_clear()
if redis.call('EXISTS', KEYS[1]) == 0 then
  redis.call('SET', KEYS[1], ARGV[1], 'PX', ARGV[2])
  if clear then redis.call('SET', KEYS[2], clear, 'PX', ARGV[2]) end
  if KEYS[3] and tonumber(ARGV[2]) > MIN_CLEAR_MILLIS then keep_last_clear(KEYS[3], ARGV[2]) end
  return ARGV[1]
end
local sum = redis.pcall('INCRBY', KEYS[1], ARGV[1])
if type(sum) ~= 'table' then return redis.call('GET', KEYS[1]) end
if not sum.err:find('overflow', 1, true) then return sum end
local limit = '9223372036854775807'
if ARGV[1]:sub(1, 1) == '-' then limit = '-9223372036854775808' end
redis.call('SET', KEYS[1], limit, 'KEEPTTL')
return limit
