-- KEYS: log, entry. ARGV: channel, nonce. Returns 1 if the lock was held, else 0.
if not has_lock(KEYS[1], KEYS[2], ARGV[1], ARGV[2]) then return 0 end
redis.call('DEL', KEYS[2])
return 1
