-- KEYS: those of a counter. ARGV: 1 to delete it. Returns its value as text.
apply_last_clear()
local value = redis.call('GET', KEYS[1])
if value and ARGV[1] == '1' then delete_counter() end
return value
