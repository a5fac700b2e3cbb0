#!lua flags=allow-oom
-- Gives the record back, so that the next claim may run at once. Nothing happens when the holder is not the latest.
-- KEYS: the record
-- ARGV: owner and fence, ms for which an abandoned record is kept, wake-up channel, what to say on it
local state, holder, request, abandoned_ms, waited = read_claim(KEYS[1])
if state ~= 'running' or holder ~= ARGV[1] then
  return 0
end
write_claim(KEYS[1], state, '- ' .. string.match(holder, '%d+$'), request, abandoned_ms, '0', '', 'PX', ARGV[2])
if waited == '1' then
  redis.pcall('PUBLISH', ARGV[3], ARGV[4])
end
return 1
