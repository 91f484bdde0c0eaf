-- KEYS: those of a counter. ARGV: by, ttl in ms. Returns the sum as text, because Lua numbers are not exact above 2^53.
local has_note = apply_last_clear()
local is_new = redis.call('EXISTS', KEYS[1]) == 0
if KEYS[2] and (is_new or not has_note) then
  -- The last clear must outlive every note.
  redis.call('SET', KEYS[3], '', 'NX', 'PX', ARGV[2])
  redis.call('PEXPIRE', KEYS[3], ARGV[2], 'GT')
  redis.call('SET', KEYS[2], redis.call('GET', KEYS[3]), 'PX', ARGV[2])
end
if is_new then
  redis.call('SET', KEYS[1], ARGV[1], 'PX', ARGV[2])
  return ARGV[1]
end
local sum = redis.pcall('INCRBY', KEYS[1], ARGV[1])
if type(sum) ~= 'table' then return redis.call('GET', KEYS[1]) end
if not sum.err:find('overflow', 1, true) then return sum end
local limit = '9223372036854775807'
if ARGV[1]:sub(1, 1) == '-' then limit = '-9223372036854775808' end
redis.call('SET', KEYS[1], limit, 'KEEPTTL')
return limit
