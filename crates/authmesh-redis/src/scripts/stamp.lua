-- Writes the stamp of a log. It is a hash, because the Redis user may lack the permissions for L2.
-- KEYS: stamp. ARGV: field, server ID.
return redis.call('HSET', KEYS[1], ARGV[1], ARGV[2])
