-- KEYS: log, entry. ARGV: channel, nonce, ttl in ms.
-- Returns 'T': taken, 'R': renewed, 'C': too many holders, 'U': the channel has no log.
local head = read_head(KEYS[1], ARGV[1])
if not head then return 'U' end
local now, ttl = now_millis(), tonumber(ARGV[3])
local holders, max_ttl, is_holder = other_holders(read_value(KEYS[2]), head, ARGV[2], now)
if #holders == MAX_HOLDERS then return 'C' end
holders[#holders + 1] = ARGV[2] .. u64(now + ttl)
put_holders(KEYS[2], head, holders, math.max(max_ttl, ttl))
if is_holder then return 'R' end
return 'T'
