-- Turns a claim from a hash into a string, and keeps its expiry. Returns 1, or 0 if the key is not such a hash.
-- KEYS: the claim
-- ARGV: 'dry' for a dry run, the ms for which an abandoned claim is kept
if redis.call('TYPE', KEYS[1]).ok ~= 'hash' then
  return 0
end
local state, owner, fence, attempt, fingerprint, message, answer, lease_end = unpack(
  redis.call('HMGET', KEYS[1], 'state', 'owner', 'fence', 'attempt', 'fingerprint', 'message', 'answer', 'until'))
if not (state and fence and attempt and fingerprint and message) then
  return 0
end
local abandoned_ms = ARGV[2]
if state == 'running' then
  -- The string has no field for the lease, which ends `abandoned_ms` before the key expires.
  local time, ttl = redis.call('TIME'), redis.call('PTTL', KEYS[1])
  local lease = tonumber(lease_end or 0) - (time[1] * 1000 + math.floor(time[2] / 1000))
  if lease > 0 and ttl >= lease then
    abandoned_ms = string.format('%d', ttl - lease)
  else
    owner = false
  end
end
if ARGV[1] ~= 'dry' then
  local words = { state, owner or '-', fence, attempt, fingerprint, message, abandoned_ms, '0', answer or '' }
  redis.call('SET', KEYS[1], table.concat(words, ' '), 'KEEPTTL')
end
return 1
