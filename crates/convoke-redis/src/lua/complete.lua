#!lua flags=allow-oom
-- Stores how the latest holder's run ended: 1, or 0 when a newer claim exists.
-- KEYS: the record
-- ARGV: owner and fence, the state it ends in, answer, retention in ms, wake-up channel, what to say on it
local state, holder, request, abandoned_ms, waited = read_claim(KEYS[1])
if holder ~= ARGV[1] then
  return 0
end
if state ~= 'running' then
  return 1 -- The answer to this owner's first call was lost.
end
write_claim(KEYS[1], ARGV[2], holder, request, abandoned_ms, '0', ARGV[3], 'PX', ARGV[4])
if waited == '1' then
  -- A user who may not publish loses promptness, not the outcome: those who wait also look themselves.
  redis.pcall('PUBLISH', ARGV[5], ARGV[6])
end
return 1
