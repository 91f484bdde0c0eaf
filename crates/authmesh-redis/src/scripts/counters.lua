-- Shared by the scripts of counters. Their keys cannot be listed, so a clear only leaves its nonce, and a counter notes
-- which clear it follows. A counter in a group has three KEYS: itself, its note, and the group's last clear.

local function delete_counter()
  redis.call('DEL', KEYS[1], KEYS[2] or KEYS[1])
end

-- Deletes a counter that is older than the last clear. Returns whether it still has a note.
local function apply_last_clear()
  local note = KEYS[2] and redis.call('GET', KEYS[2])
  if not note then return false end
  local nonce = redis.call('GET', KEYS[3])
  if not nonce or nonce == note then return true end
  delete_counter()
  return false
end

