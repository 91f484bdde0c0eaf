-- Commits statements of one channel in their order. Each merges its revocation or deletes its entry, then appends, then
-- publishes. One that fails changes nothing, and the others are committed all the same.
-- KEYS: log, for each statement its entry (key invalidation) or bucket (revocation), then the 32 buckets if the log may
-- have no head. The notification channel is not among them: a key that does not exist makes the script fail while the
-- hash slot is migrating.
-- ARGV: channel, cap, epoch of a new log, notification channel, the caller's hour; then for each statement its nonce,
-- the statement, and a revocation's field and value (cutoff, digest, ciphertext), both empty for a key invalidation.
-- Returns {'N'} if the log has no head and the caller did not name the buckets. Else for each statement
-- {'A', entry, published} or {'E', error}.
local FIXED_ARGS, STATEMENT_ARGS = 5, 4
local log = KEYS[1]
local channel, cap, first_epoch, notification, hour = unpack(ARGV, 1, FIXED_ARGS)
local count = (#ARGV - FIXED_ARGS) / STATEMENT_ARGS

-- If the log exists, this one call has its type, its head and its last ID.
local info = redis.pcall('XINFO', 'STREAM', log)
if is_error(info) then
  if not has_type(log, 'stream') then return redis.error_reply(BAD_LOG) end
  info = nil
end

local head = info and parse_head(info_field(info, 'last-entry'), channel) or read_head(log, channel)
local place, root
if head then
  place, root = head:sub(4, 27), head:sub(93, 108)
elseif #KEYS == 1 + count then
  return { 'N' }
else
  local buckets = { unpack(KEYS, 2 + count) }
  for i = 1, #buckets do
    if not has_type(buckets[i], 'hash') then return redis.error_reply(BAD_BUCKET) end
  end
  place, root = first_epoch .. ZEROS:sub(1, 8), compute_root(buckets)
end
local millis, sequence = next_id(log, head, info)
if not millis then return redis.error_reply(BAD_ID) end

local function add(nonce, statement, new_root)
  local bytes = encode_entry(channel, 1, place, millis, sequence, nonce, head, new_root, statement)
  local added = append(log, cap, millis, sequence, bytes)
  if is_error(added) then return { 'E', 'HALFWAY ' .. added.err } end
  head, root, sequence = bytes, new_root, sequence + 1
  return { 'A', bytes, publish(notification, bytes) }
end

local function invalidate_key(key, nonce, statement)
  -- A hold must outlive the key invalidations of its writer.
  if not head or valid_kind(read_value(key), head) ~= 3 then redis.call('DEL', key) end
  return add(nonce, statement, root)
end

-- By bucket: its digest and earliest hour, or false if it has none yet.
local summaries = {}
-- Only revocations need it, and it costs a call.
local limit

local function merge(key, nonce, statement, field, value)
  if summaries[key] == nil then
    if not has_type(key, 'hash') then return { 'E', BAD_BUCKET } end
    summaries[key] = redis.call('HGET', key, 'd')
  end
  local summary, new_root = summaries[key], root
  local digest, earliest = ZEROS:sub(1, 16), field:sub(1, 8)
  if summary and #summary == 24 then
    digest = summary:sub(1, 16)
    if bytes_less(summary:sub(17), earliest) then earliest = summary:sub(17) end
  end
  local stored = redis.call('HGET', key, field)
  local is_stored = stored and #stored >= 24
  local is_newer = not is_stored or bytes_less(stored:sub(1, 8), value:sub(1, 8))
  if is_newer then
    local change = value:sub(9, 24)
    if is_stored then change = xor(change, stored:sub(9, 24)) end
    new_root, digest = xor(new_root, change), xor(digest, change)
  end
  local expired = {}
  limit = limit or expired_before(hour)
  if bytes_less(earliest, limit) then
    if is_newer then redis.call('HSET', key, field, value) end
    earliest = nil
    local fields = redis.call('HKEYS', key)
    for n = 1, #fields do
      local expiry = fields[n]:sub(1, 8)
      if #fields[n] ~= 41 then
        -- The digest and hour of the bucket, or a foreign field.
      elseif bytes_less(expiry, limit) then
        local old = redis.call('HGET', key, fields[n])
        if #old >= 24 then new_root, digest = xor(new_root, old:sub(9, 24)), xor(digest, old:sub(9, 24)) end
        expired[#expired + 1] = fields[n]
      elseif not earliest or bytes_less(expiry, earliest) then
        earliest = expiry
      end
    end
    earliest = earliest or field:sub(1, 8)
  end
  local new_summary = digest .. earliest
  if is_newer then
    redis.call('HSET', key, field, value, 'd', new_summary)
  elseif new_summary ~= summary then
    redis.call('HSET', key, 'd', new_summary)
  end
  local reply = add(nonce, statement, new_root)
  if reply[1] == 'E' then
    -- Undo the change: nodes refuse a table that does not match its head.
    if is_newer then restore_field(key, field, stored) end
    restore_field(key, 'd', summary)
    return reply
  end
  summaries[key] = new_summary
  -- Last, because it cannot be undone. The digest in the new head already excludes them.
  for n = 1, #expired do redis.call('HDEL', key, expired[n]) end
  return reply
end

local replies = {}
for n = 1, count do
  local nonce, statement, field, value =
    unpack(ARGV, FIXED_ARGS + 1 + (n - 1) * STATEMENT_ARGS, FIXED_ARGS + n * STATEMENT_ARGS)
  local commit = field == '' and invalidate_key or merge
  -- An error, such as a missing permission, must not end the script: the statements before have been committed.
  local ok, reply = pcall(commit, KEYS[1 + n], nonce, statement, field, value)
  replies[n] = ok and reply or { 'E', type(reply) == 'table' and reply.err or tostring(reply) }
end
return replies
