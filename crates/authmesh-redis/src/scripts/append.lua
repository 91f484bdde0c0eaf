-- Shared by the scripts that append to a log.
local function has_type(key, kind)
  local found = redis.call('TYPE', key).ok
  return found == kind or found == 'none'
end

local function is_error(reply)
  return type(reply) == 'table' and reply.err ~= nil
end

-- The XOR of the digests of a whole table, and for each bucket its digest and earliest hour, or false if it is empty.
local function compute_root(buckets)
  local root, summaries = ZEROS:sub(1, 16), {}
  for i = 1, #buckets do
    local fields = redis.call('HGETALL', buckets[i])
    local digest, earliest = ZEROS:sub(1, 16), nil
    for n = 1, #fields, 2 do
      if #fields[n] == 41 and #fields[n + 1] >= 24 then
        digest = xor(digest, fields[n + 1]:sub(9, 24))
        if not earliest or bytes_less(fields[n]:sub(1, 8), earliest) then earliest = fields[n]:sub(1, 8) end
      end
    end
    root, summaries[i] = xor(root, digest), earliest and digest .. earliest or false
  end
  return root, summaries
end

-- Revocations from before this hour have expired: by the clocks of both the server and the caller (hour, decimal), and
-- with an hour to spare. A single clock that jumps ahead must not delete a revocation that is still needed.
local function expired_before(hour)
  local now = math.floor(tonumber(redis.call('TIME')[1]) / 3600)
  return u64(math.max(math.min(now, tonumber(hour)) - 1, 0))
end

local function restore_field(key, field, value)
  if value then redis.pcall('HSET', key, field, value) else redis.pcall('HDEL', key, field) end
end

local function info_field(info, name)
  for n = 1, #info, 2 do
    if info[n] == name then return info[n + 1] end
  end
end

-- The ID of the next entry. XADD cannot choose it, because the entry's bytes contain it. It is always above the
-- stream's last ID, even if the clock has gone back or the newest entry was deleted.
-- `info` is the reply to XINFO, if the caller has it.
local function next_id(log, head, info)
  local time = redis.call('TIME')
  local now = tonumber(time[1]) * 1000 + math.floor(tonumber(time[2]) / 1000)
  if not head and redis.call('EXISTS', log) == 0 then return now, 0 end
  local last_id = info_field(info or redis.call('XINFO', 'STREAM', log), 'last-generated-id')
  if not last_id then return nil end

  local millis, sequence = split_id(last_id)
  if millis < now then return now, 0 end
  -- Above this, Lua numbers are not exact.
  if millis >= 9007199254740991 or sequence >= 9007199254740991 then return nil end
  return millis, sequence + 1
end

local function encode_entry(channel, kind, place, millis, sequence, nonce, head, root, payload)
  local previous = '\0' .. ZEROS
  if head then previous = '\1' .. head:sub(28, 59) end
  return '\1' .. channel .. string.char(kind) .. place .. u64(millis) .. u64(sequence) .. nonce .. previous
    .. root .. struct.pack('>I4', #payload) .. payload
end

-- The generation plus one, saturating.
local function next_generation(generation)
  for i = 8, 1, -1 do
    local byte = generation:byte(i)
    if byte < 255 then return generation:sub(1, i - 1) .. string.char(byte + 1) .. ZEROS:sub(1, 8 - i) end
  end
  return generation
end

local function append(log, cap, millis, sequence, bytes)
  local id = string.format('%.0f-%.0f', millis, sequence)
  return redis.pcall('XADD', log, 'MAXLEN', '=', cap, id, 'e', bytes)
end

-- Returns 1 if the notification was published. If not, nodes still find the entry when they compare heads.
local function publish(notification, bytes)
  if is_error(redis.pcall('SPUBLISH', notification, bytes)) then return 0 end
  return 1
end

local BAD_LOG = 'BADKEY the log of a channel is not a stream: delete the key, and the nodes start a new log'
local BAD_BUCKET = 'BADKEY a bucket of revocations is not a hash: delete the key, and the nodes commit them again'
local BAD_ID = 'BADKEY the last ID of a log is out of range: delete the key, and the nodes start a new log'
