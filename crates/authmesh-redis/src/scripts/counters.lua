-- Shared by the scripts of counters. Their keys cannot be listed, so a clear only leaves its nonce, and a counter notes
-- which clear it follows. A counter in a group has three KEYS: itself, its note, and the group's last clear.

-- The last clear must outlive the counters before it. Only those that live for longer than this extend it.
local MIN_CLEAR_MILLIS = 86400000

local function keep_last_clear(key, millis)
  redis.call('SET', key, '', 'NX', 'PX', millis)
  redis.call('PEXPIRE', key, millis, 'GT')
end

-- Deletes a counter that is older than the last clear. Returns the nonce of that clear, or nil if there was none.
local function apply_last_clear()
  local nonce = KEYS[3] and redis.call('GET', KEYS[3])
  if not nonce or nonce == '' then return nil end
  if redis.call('GET', KEYS[2]) ~= nonce then redis.call('DEL', KEYS[1]) end
  return nonce
end

