-- KEYS: the last clear of a group of counters, which exists only while the channel has such counters. ARGV: nonce.
redis.call('SET', KEYS[1], ARGV[1], 'XX', 'KEEPTTL')
return 1
