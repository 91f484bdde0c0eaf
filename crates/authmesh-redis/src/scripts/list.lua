-- KEYS: members. Returns {ID, registration, ...}.
return redis.call('HGETALL', KEYS[1])
