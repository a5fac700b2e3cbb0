#!lua flags=no-writes
-- Finds the slots of an outbox that may still have awaited rows up to a place.
-- KEYS: the rows of each slot
-- ARGV: the bytes before a row's name, the number of awaited prefixes, the prefixes, and after the first call the start and the
-- end of each slot's range
-- Answers { index of the slot in KEYS, from 0, start and end of the range that has its awaited rows } for each such slot.
local named, ranges = ARGV[1], 2 + tonumber(ARGV[2])

local function is_awaited(row)
  for index = 3, ranges do
    if string.sub(row, 2, 1 + #ARGV[index]) == ARGV[index] then
      return true
    end
  end
  return string.sub(row, 2, 1 + #named) ~= named
end

-- Moves the start past up to 64 other rows, so that a backlog does not block the server. Returns nil if no row is left.
local function narrowed(rows, start, place)
  for _, count in ipairs({ 1, 63 }) do
    local found = redis.call('XRANGE', rows, start, place, 'COUNT', count)
    for _, row in ipairs(found) do
      if is_awaited(row[2][4]) then
        return start
      end
      start = '(' .. row[1]
    end
    if #found < count then
      return nil
    end
  end
  return start
end

local answer, now = {}, nil
for index, rows in ipairs(KEYS) do
  if redis.call('XLEN', rows) > 0 then
    local start, place = ARGV[ranges + 2 * index - 1] or '-', ARGV[ranges + 2 * index]
    if not place then
      if not now then
        local time = redis.call('TIME')
        now = string.format('%d', time[1] * 1000 + math.floor(time[2] / 1000))
      end
      -- Places are timestamps, but lie ahead of a clock that was set back. Existing access lists do not allow XREVRANGE.
      place = now .. '-4294967295'
      repeat
        local ahead = redis.call('XRANGE', rows, '(' .. place, '+', 'COUNT', 64)
        place = #ahead > 0 and ahead[#ahead][1] or place
      until #ahead < 64
    end
    start = narrowed(rows, start, place)
    if start then
      answer[#answer + 1] = index - 1
      answer[#answer + 1] = start
      answer[#answer + 1] = place
    end
  end
end
return answer
