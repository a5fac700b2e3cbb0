-- Prolongs the lease of the latest holder: 1, or 0 when it lost the record.
-- KEYS: the record
-- ARGV: owner and fence, lease in ms
local state, holder, request, abandoned_ms, waited, lease = read_claim(KEYS[1])
if state ~= 'running' or holder ~= ARGV[1] then
  return 0
end
local expiry = string.format('%d', ARGV[2] + abandoned_ms)
if lease == ARGV[2] or lease == '' then
  redis.call('PEXPIRE', KEYS[1], expiry)
else
  write_claim(KEYS[1], state, holder, request, abandoned_ms, waited, ARGV[2], 'PX', expiry)
end
return 1
