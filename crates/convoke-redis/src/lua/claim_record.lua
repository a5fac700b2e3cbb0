-- The record of a claim is one text, which costs less to write than a hash:
--   state owner fence attempt fingerprint message_id abandoned_ms waited answer
-- While a run holds it, it expires `abandoned_ms` after the lease, so the lease has no field of its own.
-- `-` for the owner: the run gave it back, and nobody holds it.

-- Answers the state, `owner fence`, `attempt fingerprint message_id`, `abandoned_ms`, `1` when somebody waits, the answer.
local function read_claim(key)
  return string.match(redis.call('GET', key) or '', '^(%a+) (%S+ %d+) (%d+ %x+ %S+) (%d+) (%d) (.*)$')
end

-- The rest says when it expires, as SET takes it.
local function write_claim(key, state, holder, request, abandoned_ms, waited, answer, ...)
  redis.call('SET', key, table.concat({ state, holder, request, abandoned_ms, waited, answer }, ' '), ...)
end
