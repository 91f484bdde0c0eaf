-- KEYS: the statistics of even and odd minutes.
-- Returns those of this minute, then those of the one before, each {ID, statistics, ...}.
local minute = math.floor(tonumber(redis.call('TIME')[1]) / 60)
return { redis.call('HGETALL', KEYS[minute % 2 + 1]), redis.call('HGETALL', KEYS[(minute + 1) % 2 + 1]) }
