-- Replaces the values of fields of a bucket that still have these values. Cutoff and digest stay, and so does the
-- digest of the bucket.
-- KEYS: bucket. ARGV: field, value, new value, field, value, new value, ...
for n = 1, #ARGV, 3 do
  if redis.call('HGET', KEYS[1], ARGV[n]) == ARGV[n + 1] then redis.call('HSET', KEYS[1], ARGV[n], ARGV[n + 2]) end
end
return 0
