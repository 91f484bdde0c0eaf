-- KEYS: log, entry. ARGV: channel, nonce. Returns 0.
local head = read_head(KEYS[1], ARGV[1])
local value = read_value(KEYS[2])
if not head or valid_kind(value, head) ~= 3 then return 0 end
local holders, max_ttl = other_holders(value, head, ARGV[2], now_millis())
if #holders == 0 then
  redis.call('DEL', KEYS[2])
else
  put_holders(KEYS[2], head, holders, max_ttl)
end
return 0
