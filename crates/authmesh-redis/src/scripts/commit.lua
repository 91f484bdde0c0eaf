-- Commits statements of one channel in their order. Each merges its revocation or deletes its entry, then appends, then
-- publishes. One that fails changes nothing, and the others are committed all the same.
-- KEYS: log, for each statement its entry (key invalidation) or bucket (revocation), then the 32 buckets if the log may
-- have no head. The notification channel is not among them: a key that does not exist makes the script fail while the
-- hash slot is migrating.
-- ARGV: channel, cap, epoch of a new log, notification channel, the caller's hour; then for each statement its nonce,
-- the statement, and a revocation's field and value (cutoff, digest, ciphertext), both empty for a key invalidation.
-- Returns {'N'} if the log has no head and the caller did not name the buckets. Else for each statement
-- {'A', entry, published} or {'E', error}.
local FIRST, EACH = 5, 4
local log = KEYS[1]
local channel, cap, first_epoch, notification, hour = unpack(ARGV, 1, FIRST)
local count = (#ARGV - FIRST) / EACH
if not is_a(log, 'stream') then return redis.error_reply(BAD_LOG) end

local head = head_of(log, channel)
local identity, root
if head then
  identity, root = head:sub(4, 27), head:sub(93, 108)
elseif #KEYS == 1 + count then
  return { 'N' }
else
  local buckets = { unpack(KEYS, 2 + count) }
  for i = 1, #buckets do
    if not is_a(buckets[i], 'hash') then return redis.error_reply(BAD_BUCKET) end
  end
  identity, root = first_epoch .. ZEROS:sub(1, 8), root_of(buckets)
end
local millis, sequence = next_id(log, head)
if not millis then return redis.error_reply(BAD_ID) end
local limit = expired_before(hour)

local function add(nonce, statement, new_root)
  local bytes = entry_of(channel, 1, identity, millis, sequence, nonce, head, new_root, statement)
  local added = append(log, cap, millis, sequence, bytes)
  if failed(added) then return { 'E', 'HALFWAY ' .. added.err } end
  head, root, sequence = bytes, new_root, sequence + 1
  return { 'A', bytes, publish(notification, bytes) }
end

local function drop(place, nonce, statement)
  -- A hold must outlive the drops of its writer.
  if not head or live(value_of(place), head) ~= 3 then redis.call('DEL', place) end
  return add(nonce, statement, root)
end

-- By bucket: its digest and earliest hour, or false if it has none yet.
local sums_of = {}

local function merge(place, nonce, statement, field, value)
  if sums_of[place] == nil then
    if not is_a(place, 'hash') then return { 'E', BAD_BUCKET } end
    sums_of[place] = redis.call('HGET', place, 'd')
  end
  local sums, new_root = sums_of[place], root
  local sum, least = ZEROS:sub(1, 16), field:sub(1, 8)
  if sums and #sums == 24 then
    sum = sums:sub(1, 16)
    if less(sums:sub(17), least) then least = sums:sub(17) end
  end
  local held = redis.call('HGET', place, field)
  local counts = held and #held >= 24
  local merged = not counts or less(held:sub(1, 8), value:sub(1, 8))
  if merged then
    local change = value:sub(9, 24)
    if counts then change = xor(change, held:sub(9, 24)) end
    new_root, sum = xor(new_root, change), xor(sum, change)
  end
  local expired = {}
  if less(least, limit) then
    if merged then redis.call('HSET', place, field, value) end
    least = nil
    local fields = redis.call('HKEYS', place)
    for n = 1, #fields do
      local at = fields[n]:sub(1, 8)
      if #fields[n] ~= 41 then
        -- The digest and hour of the bucket, or a foreign field.
      elseif less(at, limit) then
        local old = redis.call('HGET', place, fields[n])
        if #old >= 24 then new_root, sum = xor(new_root, old:sub(9, 24)), xor(sum, old:sub(9, 24)) end
        expired[#expired + 1] = fields[n]
      elseif not least or less(at, least) then
        least = at
      end
    end
    least = least or field:sub(1, 8)
  end
  local new_sums = sum .. least
  if merged then
    redis.call('HSET', place, field, value, 'd', new_sums)
  elseif new_sums ~= sums then
    redis.call('HSET', place, 'd', new_sums)
  end
  local reply = add(nonce, statement, new_root)
  if reply[1] == 'E' then
    -- Undo the change: nodes refuse a table that does not match its head.
    if merged then put_back(place, field, held) end
    put_back(place, 'd', sums)
    return reply
  end
  sums_of[place] = new_sums
  -- Last, because it cannot be undone. The digest in the new head already excludes them.
  for n = 1, #expired do redis.call('HDEL', place, expired[n]) end
  return reply
end

local replies = {}
for n = 1, count do
  local nonce, statement, field, value = unpack(ARGV, FIRST + 1 + (n - 1) * EACH, FIRST + n * EACH)
  local commit = field == '' and drop or merge
  -- An error, such as a missing permission, must not end the script: the statements before have been committed.
  local done, reply = pcall(commit, KEYS[1 + n], nonce, statement, field, value)
  replies[n] = done and reply or { 'E', type(reply) == 'table' and reply.err or tostring(reply) }
end
return replies
