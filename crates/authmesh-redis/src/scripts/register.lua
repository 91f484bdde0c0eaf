-- KEYS: members. ARGV: ID, registration, cap.
-- Returns the server's TIME and whether the member was registered, or 0 if the registry is full.
local found = redis.call('HEXISTS', KEYS[1], ARGV[1])
if found == 0 and redis.call('HLEN', KEYS[1]) >= tonumber(ARGV[3]) then return 0 end
redis.call('HSET', KEYS[1], ARGV[1], ARGV[2])
return { redis.call('TIME'), found }
