-- Notes that somebody waits, and answers for how many ms the record is still held: 0 when there is nothing to wait for.
-- KEYS: the record
local state, holder, request, abandoned_ms, waited, lease = read_claim(KEYS[1])
if state ~= 'running' or string.sub(holder, 1, 1) == '-' then
  return 0
end
local remaining = redis.call('PTTL', KEYS[1]) - abandoned_ms
if remaining <= 0 then
  return 0
end
if waited == '0' then
  write_claim(KEYS[1], state, holder, request, abandoned_ms, 1, lease, 'KEEPTTL')
end
return remaining
