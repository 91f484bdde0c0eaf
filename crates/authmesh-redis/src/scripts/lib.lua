-- Shared by most scripts. Offsets are those of `authmesh_proto::log` and `authmesh_proto::record`, counted from 1.
local HEADER_BYTES = 112
local ZEROS = '\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0'

-- A whole number below 2^53 as 8 bytes, big-endian.
local function u64(n)
  local low = n % 4294967296
  return struct.pack('>I4I4', (n - low) / 4294967296, low)
end

-- Compares byte by byte, because Lua compares strings by the server's locale.
local function bytes_less(a, b)
  for i = 1, #a do
    local x, y = a:byte(i), b:byte(i)
    if x ~= y then return x < y end
  end
  return false
end

local function xor(a, b)
  local out = {}
  for i = 1, 16, 4 do
    -- Separate variables, because `unpack` also returns its end position, which bxor would include.
    local x = struct.unpack('>I4', a:sub(i, i + 3))
    local y = struct.unpack('>I4', b:sub(i, i + 3))
    -- The result is signed.
    out[#out + 1] = struct.pack('>I4', bit.bxor(x, y) % 4294967296)
  end
  return table.concat(out)
end

local function split_id(id)
  local millis, sequence = id:match('^(%d+)-(%d+)$')
  return tonumber(millis), tonumber(sequence)
end

-- Whether these bytes are a log entry of this channel and ID. Must accept exactly what the nodes accept: a channel
-- whose head only one side can read would never recover.
local function is_entry(id, entry, channel)
  if #entry < HEADER_BYTES then return false end
  -- Compares numbers, because Lua allocates and hashes each substring.
  local version, number, kind = entry:byte(1, 3)
  if version ~= 1 or number ~= channel:byte() then return false end
  local length = #entry - HEADER_BYTES
  if length > 4096 or struct.unpack('>I4', entry, 109) ~= length then return false end
  if not ((kind == 1 and length > 0) or kind == 2 or (kind == 3 and length == 0)) then return false end

  local millis_high, millis_low, sequence_high, sequence_low = struct.unpack('>I4I4I4I4', entry, 28)
  local previous_flag = entry:byte(60)
  if previous_flag ~= 1 and not (previous_flag == 0 and entry:sub(61, 92) == ZEROS) then return false end
  local millis, sequence = split_id(id)
  return millis - millis_high * 4294967296 == millis_low and sequence - sequence_high * 4294967296 == sequence_low
end

-- The bytes of a log's last entry, or nil if there is no log or its last entry is invalid.
local function parse_head(last, channel)
  if not last then return nil end
  local fields = last[2]
  if #fields ~= 2 or fields[1] ~= 'e' or not is_entry(last[1], fields[2], channel) then return nil end
  return fields[2]
end

local function read_head(log, channel)
  return parse_head(redis.call('XREVRANGE', log, '+', '-', 'COUNT', 1)[1], channel)
end

-- The value of a cache entry. A key of another type counts as absent, and may be overwritten.
local function read_value(key)
  local value = redis.pcall('GET', key)
  if type(value) ~= 'string' then return nil end
  return value
end

-- 1: a valid lock, 2: a valid record, 3: a hold, 0: nothing valid.
local function valid_kind(value, head)
  if not value or value:sub(1, 1) ~= '\1' or value:sub(3, 26) ~= head:sub(4, 27) then return 0 end
  local kind = value:byte(2)
  if kind == 1 and #value == 42 then return 1 end
  if kind == 2 and #value >= 34 then return 2 end
  if kind == 3 and #value > 26 and #value <= 410 and (#value - 26) % 24 == 0 then return 3 end
  return 0
end

local function has_lock(log, key, channel, nonce)
  local head = read_head(log, channel)
  if not head then return false end
  local value = read_value(key)
  return valid_kind(value, head) == 1 and value:sub(27, 42) == nonce
end
