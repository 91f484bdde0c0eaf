-- What a node needs besides the buckets to read a table key by key.
-- KEYS: log, then optionally the 32 buckets. ARGV: channel.
-- Returns {last, log-only entries, how many buckets exist}. The count is -1 if KEYS has no buckets.
local count = #KEYS > 1 and redis.call('EXISTS', unpack(KEYS, 2)) or -1
return { redis.call('XREVRANGE', KEYS[1], '+', '-', 'COUNT', 1), log_only_entries(KEYS[1], ARGV[1]), count }
