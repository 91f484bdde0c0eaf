-- Shared by the scripts for holds. A hold is a list of holders with 24 bytes each: nonce, and end in ms.
local MAX_HOLDERS = 16

local function now_millis()
  local now = redis.call('TIME')
  return tonumber(now[1]) * 1000 + math.floor(tonumber(now[2]) / 1000)
end

-- The current holders other than `nonce`, the longest time that one has left in ms, and whether `nonce` holds it.
local function other_holders(value, head, nonce, now)
  local others, max_ttl, is_holder = {}, 0, false
  if valid_kind(value, head) ~= 3 then return others, max_ttl, is_holder end
  for offset = 27, #value, 24 do
    local high, low = struct.unpack('>I4I4', value:sub(offset + 16, offset + 23))
    local remaining = high * 4294967296 + low - now
    if remaining > 0 then
      if value:sub(offset, offset + 15) == nonce then
        is_holder = true
      else
        others[#others + 1] = value:sub(offset, offset + 23)
        max_ttl = math.max(max_ttl, remaining)
      end
    end
  end
  return others, max_ttl, is_holder
end

local function put_holders(key, head, holders, max_ttl)
  redis.call('SET', key, '\1\3' .. head:sub(4, 27) .. table.concat(holders), 'PX', string.format('%.0f', max_ttl))
end
