-- KEYS: the statistics of even and odd minutes. ARGV: ID, statistics, maximum number of members. Returns 1, or 0 if the
-- hash is full. Each hash expires before it is used again, which removes the statistics of members that are gone.
local now = tonumber(redis.call('TIME')[1])
local minute = math.floor(now / 60)
local key = KEYS[minute % 2 + 1]
if redis.call('HEXISTS', key, ARGV[1]) == 0 and redis.call('HLEN', key) >= tonumber(ARGV[3]) then return 0 end
redis.call('HSET', key, ARGV[1], ARGV[2])
redis.call('PEXPIRE', key, ((minute + 2) * 60 - now) * 1000)
return 1
