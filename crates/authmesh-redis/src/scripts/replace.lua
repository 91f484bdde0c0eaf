-- KEYS: log, entry. ARGV: channel, ttl in ms, the old record, the new one.
-- Returns 1 if the entry had exactly the old record, in the log's current place, else 0.
local head = read_head(KEYS[1], ARGV[1])
local value = read_value(KEYS[2])
if not head or value ~= ARGV[3] or valid_kind(value, head) ~= 2 then return 0 end
redis.call('SET', KEYS[2], ARGV[4], 'PX', ARGV[2])
return 1
