-- Reads the head and the table atomically: a scan that continues on another server after a failover would miss
-- revocations.
-- KEYS: log, the 32 buckets. ARGV: channel, then optionally the 32 digests that the caller knows.
-- Returns {last, log-only entries, bucket, bucket, ...}, with `=` in place of a bucket whose digest the caller knows.
local out = { redis.call('XREVRANGE', KEYS[1], '+', '-', 'COUNT', 1), log_only_entries(KEYS[1], ARGV[1]) }
local EMPTY = ZEROS:sub(1, 16)
-- One command checks all buckets that the caller expects to be empty.
local expected_empty = {}
for i = 2, #KEYS do
  if ARGV[i] == EMPTY then expected_empty[#expected_empty + 1] = KEYS[i] end
end
local all_absent = #expected_empty > 0 and redis.call('EXISTS', unpack(expected_empty)) == 0

local function has_digest(bucket, digest)
  if digest == EMPTY and all_absent then return true end
  local summary = redis.call('HGET', bucket, 'd')
  if summary then return summary:sub(1, 16) == digest end
  return digest == EMPTY and redis.call('EXISTS', bucket) == 0
end

for i = 2, #KEYS do
  if ARGV[i] and has_digest(KEYS[i], ARGV[i]) then
    out[i + 1] = '='
  else
    out[i + 1] = redis.call('HGETALL', KEYS[i])
  end
end
return out
