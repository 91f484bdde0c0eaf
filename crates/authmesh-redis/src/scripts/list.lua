-- KEYS: members. Returns the server's replication ID, and {ID, registration, ...}. The replication ID changes with
-- each restart and failover. If the server reports none, the time replaces it, so that callers assume a change.
local replication_id = redis.call('INFO', 'replication'):match('master_replid:(%x+)')
return { replication_id or redis.call('TIME')[1], redis.call('HGETALL', KEYS[1]) }
