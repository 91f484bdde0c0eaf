-- Shared by the scripts that look for log-only entries with a statement.
local MAX_SCANNED, PAGE_SIZE = 4096, 32
local MAX_BISECTIONS = 32
-- In ms, and longer than any revocation lives: a policy may accept tokens that live for a week.
local MAX_AGE = 9 * 24 * 3600 * 1000
-- Before a node starts an epoch, it adds missing revocations to the table that it last loaded, which is at most this
-- many ms old. The table may still lack entries that were appended after that load.
local SINCE_LOAD = 600 * 1000

-- The epoch and L2 generation of a stream item, or nil if it is no log entry.
local function place_of_item(item, channel)
  local entry = parse_head(item, channel)
  return entry and entry:sub(4, 27)
end

-- Where a backward scan goes on after a page. A log-only entry and a new epoch both change the place, so the scan can
-- skip to any older entry with the same place. Reading all of a busy log would block Redis for tens of milliseconds.
local function skip_same_place(log, channel, page, from)
  local item = page[#page]
  local to = '(' .. item[1]
  local place = place_of_item(item, channel)
  -- Where the place changes often, reading on is cheaper.
  if not place or place ~= place_of_item(page[1], channel) then return to end

  local low, high = from, split_id(item[1]) - 1
  for _ = 1, MAX_BISECTIONS do
    if low > high then break end
    local middle = math.floor((low + high) / 2)
    local older = redis.call('XRANGE', log, string.format('%.0f', middle), '(' .. item[1], 'COUNT', 1)[1]
    if not older then
      high = middle - 1
    elseif place_of_item(older, channel) == place then
      to, high = older[1], middle - 1
    else
      low = split_id(older[1]) + 1
    end
  end
  return to
end

-- The log-only entries back to shortly before the last new epoch. A log whose generation is still 0 has none.
local function log_only_entries(log, channel)
  local found = {}
  local head = read_head(log, channel)
  if not head or head:sub(20, 27) == ZEROS:sub(1, 8) then return found end
  local from = math.max(0, tonumber(redis.call('TIME')[1]) * 1000 - MAX_AGE)
  local to = '+'
  for _ = 1, MAX_SCANNED / PAGE_SIZE do
    local page = redis.call('XREVRANGE', log, to, string.format('%.0f', from), 'COUNT', PAGE_SIZE)
    for i = 1, #page do
      local fields = page[i][2]
      local millis = split_id(page[i][1])
      if millis < from then return found end
      if parse_head(page[i], channel) and fields[2]:byte(3) == 3 then
        from = math.max(from, millis - SINCE_LOAD)
      end
      if #fields == 2 and fields[1] == 'e' and #fields[2] > HEADER_BYTES and fields[2]:byte(3) == 2 then
        found[#found + 1] = page[i]
      end
    end
    if #page < PAGE_SIZE then break end
    to = skip_same_place(log, channel, page, from)
  end
  return found
end
