-- Records an outcome, checkpoint or nothing, with rows for the outbox and an application's own writes: all or nothing.
-- KEYS: the record, the rows and the lease of each slot, then what conditions and writes are about
-- ARGV: the kind of the record and 6 values of it, relay, lease in ms, most rows of a slot, number of slots,
--   each slot as (number of rows, id and bytes of each row),
--   number of conditions and writes, each as (number of its key, what it asks or does, number of values, values)
-- Returns { 'stored', version, then for each slot: rows waiting, who relays them, fence, and the places if it is 'yours' },
--   or why nothing was recorded.
local kind, relay, lease, rows_max = ARGV[1], ARGV[8], tonumber(ARGV[9]), tonumber(ARGV[10])
local slots, parts_at = {}, 12
for number = 1, tonumber(ARGV[11]) do
  local count = tonumber(ARGV[parts_at])
  slots[number] = { rows = KEYS[2 * number], lease = KEYS[2 * number + 1], count = count, at = parts_at }
  parts_at = parts_at + 1 + 2 * count
end

-- Who publishes the rows. The lease of an empty slot counts for nothing, so whoever fills the slot takes it over.
local now
local function relay_owner(slot)
  if not now then
    local time = redis.call('TIME')
    now = time[1] * 1000 + math.floor(time[2] / 1000)
  end
  local held = redis.call('HMGET', slot.lease, 'until', 'fence')
  if slot.before > 0 then
    return tonumber(held[1] or 0) > now and 'others' or 'take', 0
  end
  local ends, fence = string.format('%d', now + lease), (held[2] or 0) + 1
  redis.call('HSET', slot.lease, 'relay', relay, 'until', ends, 'fence', string.format('%d', fence))
  return 'yours', fence
end

local function add_receipt(answer, waiting, owner, fence)
  local last = #answer
  answer[last + 1], answer[last + 2], answer[last + 3] = waiting, owner, fence
end

local function repeated(version)
  local answer = { 'stored', version }
  for _, slot in ipairs(slots) do
    local waiting = redis.call('XLEN', slot.rows)
    add_receipt(answer, waiting, waiting > 0 and 'take' or 'others', 0)
  end
  return answer
end

-- Asks whether the conditions hold and every write can be made, as nothing is undone in a script. A condition sees what
-- the writes before it are going to change. Answers the writes, or nothing and why not.
local function planned(parts)
  local at = parts_at
  local types, texts, fields, erased = {}, {}, {}, {} -- of keys that are going to change
  local function type_of(key)
    return types[key] or redis.call('TYPE', key)['ok']
  end
  local function text_of(key)
    if types[key] then
      return texts[key]
    end
    return type_of(key) == 'string' and redis.call('GET', key)
  end
  local function field_of(key, name)
    local changed = fields[key] and fields[key][name]
    if changed ~= nil then
      return changed
    end
    return not erased[key] and type_of(key) == 'hash' and redis.call('HGET', key, name)
  end
  local holds = {
    absent = function(key) return type_of(key) == 'none' end,
    present = function(key) return type_of(key) ~= 'none' end,
    value = function(key, value) return text_of(key) == value end,
    field = function(key, name, value) return field_of(key, name) == value end,
    at_least = function(key, least)
      local text = type_of(key) == 'none' and '0' or text_of(key) or ''
      return (tonumber(text) or -math.huge) >= tonumber(least)
    end,
  }
  local function becomes(key, type)
    types[key], texts[key], fields[key], erased[key] = type, nil, nil, true
  end
  local needs = {
    HSET = 'hash', HDEL = 'hash', ZADD = 'zset', ZREM = 'zset', SADD = 'set', SREM = 'set', INCRBY = 'string',
  }
  local writes = {}
  for _ = 1, parts do
    local key, word, ends = KEYS[tonumber(ARGV[at + 1])], ARGV[at + 2], at + 3 + tonumber(ARGV[at + 3])
    local values = { unpack(ARGV, at + 4, ends) }
    at = ends
    if holds[word] then
      if not holds[word](key, values[1], values[2]) then
        return nil, { 'condition' }
      end
    else
      if not redis.acl_check_cmd(word, key, unpack(values)) then
        return nil, { 'denied', word, key }
      end
      local is, needed = type_of(key), needs[word]
      if needed and is ~= 'none' and is ~= needed then
        return nil, { 'refused', word, key }
      end
      if word == 'DEL' then
        becomes(key, 'none')
      elseif word == 'SET' then
        becomes(key, 'string')
        texts[key] = values[1]
      elseif word == 'INCRBY' then
        local before = is == 'none' and '0' or text_of(key)
        local sum = tonumber(before) and tonumber(before) + tonumber(values[1])
        if not sum or string.format('%d', tonumber(before)) ~= before or math.abs(sum) > 2 ^ 53 then
          return nil, { 'refused', word, key }
        end
        types[key], texts[key] = needed, string.format('%d', sum)
      elseif needed and (is ~= 'none' or word == 'HSET' or word == 'SADD' or word == 'ZADD') then -- A removal creates no key.
        types[key] = needed
        fields[key] = fields[key] or {}
        local step = word == 'HSET' and 2 or 1
        for value = 1, needed == 'hash' and #values or 0, step do
          fields[key][values[value]] = word == 'HSET' and values[value + 1]
        end
      end
      writes[#writes + 1] = { word, key, unpack(values) }
    end
  end
  return writes
end

-- 1. May it be recorded, and was it before?
local state, holder, request, abandoned_ms, waited, found
if kind == 'claim' then -- owner and fence, the state it ends in, answer, retention in ms, wake-up channel, wake-up
  state, holder, request, abandoned_ms, waited = read_claim(KEYS[1])
  if holder ~= ARGV[2] then
    return { 'fenced' }
  end
  if state ~= 'running' then
    return repeated(0)
  end
elseif kind == 'checkpoint' then -- expected version or '', checkpoint, call, retention in ms
  found = redis.call('HMGET', KEYS[1], 'version', 'call')
  if found[2] == ARGV[4] then
    return repeated(tonumber(found[1]))
  end
  if (found[1] or '') ~= ARGV[2] then
    return { 'conflict' }
  end
else -- alone: ms for which the call is remembered
  if redis.call('EXISTS', KEYS[1]) == 1 then
    return repeated(0)
  end
end
for _, slot in ipairs(slots) do
  slot.before = redis.call('XLEN', slot.rows)
  if slot.count > 0 and slot.before + slot.count > rows_max then
    return { 'full' }
  end
end

-- 2. Can the application's own writes be made?
local writes, refusal = {}, nil
local parts = tonumber(ARGV[parts_at])
if parts > 0 then
  writes, refusal = planned(parts)
  if refusal then
    return refusal
  end
end

-- 3. Record. The rows come first: where the user may not write them, this ends here, and nothing was recorded.
if kind == 'claim' then
  -- The handler has run, so a full Redis must take its outcome. Redis lets a script finish once it has made a write, and
  -- this one changes nothing, because a claim always has an expiry.
  redis.call('PEXPIRE', KEYS[1], ARGV[5], 'NX')
end
for _, slot in ipairs(slots) do
  slot.places = {}
  for row = 1, slot.count do
    slot.places[row] = redis.call('XADD', slot.rows, '*', 'id', ARGV[slot.at + 2 * row - 1], 'row', ARGV[slot.at + 2 * row])
  end
end
local version = 0
if kind == 'claim' then
  write_claim(KEYS[1], ARGV[3], holder, request, abandoned_ms, '0', ARGV[4], 'PX', ARGV[5])
elseif kind == 'checkpoint' then
  local time = not found[1] and redis.call('TIME')
  version = tonumber(found[1] or time[1] * 1000000 + time[2]) + 1 -- none comes again, also when a record does
  redis.call('HSET', KEYS[1], 'version', string.format('%d', version), 'record', ARGV[3], 'call', ARGV[4])
  redis.call('PEXPIRE', KEYS[1], ARGV[5])
else
  redis.call('SET', KEYS[1], '1', 'PX', ARGV[2])
end
for _, write in ipairs(writes) do
  redis.call(unpack(write))
end

local answer = { 'stored', version }
for _, slot in ipairs(slots) do
  local owner, fence = 'others', 0
  if slot.count > 0 then
    owner, fence = relay_owner(slot)
  end
  add_receipt(answer, slot.before + slot.count, owner, fence)
  if owner == 'yours' then
    for _, place in ipairs(slot.places) do
      answer[#answer + 1] = place
    end
  end
end
if waited == '1' then
  -- A user who may not publish loses promptness, not the outcome: those who wait also look themselves.
  redis.pcall('PUBLISH', ARGV[6], ARGV[7])
end
return answer
