-- KEYS: log, entry. ARGV: channel, ttl in ms, value, and optionally an invalid value that may be replaced.
-- Returns 1 if it inserted, 0 if not, -1 if the channel has no log.
local head = read_head(KEYS[1], ARGV[1])
if not head then return -1 end
local value = read_value(KEYS[2])
local kind = valid_kind(value, head)
if kind == 3 or kind == 2 and (ARGV[4] == nil or value ~= ARGV[4]) then return 0 end
redis.call('SET', KEYS[2], ARGV[3], 'PX', ARGV[2])
return 1
