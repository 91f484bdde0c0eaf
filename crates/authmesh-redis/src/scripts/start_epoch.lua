-- Starts a new epoch if the log has the expected one.
-- KEYS: log; the 32 buckets, but not while the slot is migrating.
-- ARGV: channel, cap, nonce, new epoch, notification channel, expected epoch (empty: no log).
-- Returns {'A', entry, published}, or {'N'} if the log has another epoch.
local log = KEYS[1]
local channel, cap, nonce, epoch, notification, expected = unpack(ARGV, 1, 6)
if not has_type(log, 'stream') then return redis.error_reply(BAD_LOG) end

local head = read_head(log, channel)
local current_epoch, generation, root = '', ZEROS:sub(1, 8), nil
if head then current_epoch = head:sub(4, 19) end
if current_epoch ~= expected then return { 'N' } end
if head then
  root = head:sub(93, 108)
  generation = next_generation(head:sub(20, 27))
end
local buckets, summaries = { unpack(KEYS, 2) }, {}
if #buckets > 0 then
  for i = 1, #buckets do
    if not has_type(buckets[i], 'hash') then return redis.error_reply(BAD_BUCKET) end
  end
  -- Computed again: the old digest may include revocations that are gone.
  root, summaries = compute_root(buckets)
end
local millis, sequence = next_id(log, head)
if not millis then return redis.error_reply(BAD_ID) end
local bytes = encode_entry(channel, 3, epoch .. generation, millis, sequence, nonce, head, root, '')
local added = append(log, cap, millis, sequence, bytes)
-- Nothing was written before the append.
if is_error(added) then return added end
for i = 1, #buckets do restore_field(buckets[i], 'd', summaries[i]) end
return { 'A', bytes, publish(notification, bytes) }
