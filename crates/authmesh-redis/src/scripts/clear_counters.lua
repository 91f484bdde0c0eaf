-- KEYS: the last clear of a group of counters. ARGV: nonce.
keep_last_clear(KEYS[1], MIN_CLEAR_MILLIS)
redis.call('SET', KEYS[1], ARGV[1], 'KEEPTTL')
return 1
