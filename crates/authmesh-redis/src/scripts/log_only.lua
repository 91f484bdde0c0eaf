-- Appends a statement to the log only, while the slot is migrating and the other keys may be on another server. The
-- new generation invalidates the channel's L2 entries.
-- KEYS: log. ARGV: channel, cap, nonce, notification channel, statement.
-- Returns {'A', entry, published}, or {'N'} if the log has no head, and so the digest of the table is unknown.
local log = KEYS[1]
local channel, cap, nonce, notification, statement = unpack(ARGV, 1, 5)
if not has_type(log, 'stream') then return redis.error_reply(BAD_LOG) end
local head = read_head(log, channel)
if not head then return { 'N' } end
local millis, sequence = next_id(log, head)
if not millis then return redis.error_reply(BAD_ID) end
local place = head:sub(4, 19) .. next_generation(head:sub(20, 27))
local bytes = encode_entry(channel, 2, place, millis, sequence, nonce, head, head:sub(93, 108), statement)
local added = append(log, cap, millis, sequence, bytes)
-- Nothing was written before the append.
if is_error(added) then return added end
return { 'A', bytes, publish(notification, bytes) }
