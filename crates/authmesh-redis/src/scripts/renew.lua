-- KEYS: log, entry. ARGV: channel, nonce, ttl in ms. Returns 1 if the lock was held, else 0.
if not has_lock(KEYS[1], KEYS[2], ARGV[1], ARGV[2]) then return 0 end
redis.call('PEXPIRE', KEYS[2], ARGV[3])
return 1
