-- KEYS: log, entry. ARGV: channel, nonce, ttl in ms, and optionally an invalid value that may be replaced.
-- After that, optionally the epoch, generation and position of a head, a record and its ttl in ms. If the log still has
-- that head, the script stores the record in place of the lock.
-- Returns {'T', epoch and generation}: taken, {'H', nonce}: another node has the lock, {'P'}: a value is present,
-- {'B'}: on hold, {'U'}: the channel has no log, or {'S'}: the record is stored.
local head = read_head(KEYS[1], ARGV[1])
if not head then return { 'U' } end
local value = read_value(KEYS[2])
local kind = valid_kind(value, head)
if kind == 3 then return { 'B' } end
if kind == 2 and (ARGV[4] == nil or value ~= ARGV[4]) then return { 'P' } end
if kind == 1 and value:sub(27, 42) ~= ARGV[2] then return { 'H', value:sub(27, 42) } end
if ARGV[5] == head:sub(4, 59) then
  redis.call('SET', KEYS[2], ARGV[6], 'PX', ARGV[7])
  return { 'S' }
end
local place = head:sub(4, 27)
redis.call('SET', KEYS[2], '\1\1' .. place .. ARGV[2], 'PX', ARGV[3])
return { 'T', place }
