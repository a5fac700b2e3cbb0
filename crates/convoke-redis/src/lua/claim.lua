-- Claims a record, or tells how it stands.
-- KEYS: the record, the fence counter of its slot
-- ARGV: owner, message id, fingerprint, lease in ms, ms for which an abandoned record is kept, a stale fence of this owner or 0
local message, attempt, last_fence = ARGV[2], 0, 0
local state, holder, request, abandoned_ms, waited, answer = read_claim(KEYS[1])
if state then
  local attempts, fingerprint, first = string.match(request, '(%S+) (%S+) (%S+)')
  if fingerprint ~= ARGV[3] and first ~= ARGV[2] then
    return { 'mismatch' }
  end
  if state ~= 'running' then
    return { state, answer }
  end
  local owner, fence = string.match(holder, '(%S+) (%S+)')
  local remaining = redis.call('PTTL', KEYS[1]) - abandoned_ms
  if owner == ARGV[1] and fence == ARGV[6] then
    attempts = attempts - 1 -- Nothing ran under the stale fence.
  elseif owner == ARGV[1] then
    -- The answer to this owner's first call was lost. The lease counts from what it can see.
    if tonumber(ARGV[4]) > remaining then
      local expiry = string.format('%d', ARGV[4] + abandoned_ms)
      write_claim(KEYS[1], state, holder, request, abandoned_ms, waited, ARGV[4], 'PX', expiry)
    end
    return { 'owned before', tonumber(fence), first, tonumber(attempts) }
  elseif owner ~= '-' and remaining > 0 then
    local lease = tonumber(answer)
    if lease and remaining > lease then
      -- The clock was set back. A holder that is alive renews the lease in time.
      remaining = lease
      redis.call('PEXPIRE', KEYS[1], string.format('%d', lease + abandoned_ms))
    end
    return { 'busy', remaining }
  end
  message, attempt, last_fence = first, tonumber(attempts), tonumber(fence)
end
-- The clock keeps fences growing if the counter is lost or restored, and the counter does if the clock is set back.
local time = redis.call('TIME')
local fence = math.max(redis.call('INCR', KEYS[2]), last_fence + 1, time[1] * 1000000 + time[2])
redis.call('SET', KEYS[2], string.format('%d', fence))
holder = string.format('%s %d', ARGV[1], fence)
request = string.format('%d %s %s', attempt + 1, ARGV[3], message)
write_claim(KEYS[1], 'running', holder, request, ARGV[5], '0', ARGV[4], 'PX', string.format('%d', ARGV[4] + ARGV[5]))
return { 'owned', fence, message, attempt + 1 }
