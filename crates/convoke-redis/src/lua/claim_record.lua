-- The record of a claim is one text, which costs less to write than a hash:
--   state owner fence attempt fingerprint message_id abandoned_ms waited answer
-- While a run holds it, it expires `abandoned_ms` after the lease, so the end of the lease has no field of its own.
-- The answer of a held record is the length of its lease in ms, or empty if an earlier release wrote it.
-- `-` for the owner: the run gave it back, and nobody holds it.

-- Answers the state, `owner fence`, `attempt fingerprint message_id`, `abandoned_ms`, `1` when somebody waits, the answer.
-- Answers nothing if there is no record. A record in any other form is a newer release's, and ends the script.
local function read_claim(key)
  local text = redis.pcall('GET', key)
  if not text then
    return
  elseif type(text) == 'string' then
    local state, holder, request, abandoned_ms, waited, answer =
      string.match(text, '^(%a+) (%S+ %d+) (%d+ %x+ %S+) (%d+) (%d) (.*)$')
    if state == 'running' or state == 'replied' or state == 'rejected' then
      return state, holder, request, abandoned_ms, waited, answer
    end
  elseif not string.find(text.err, '^WRONGTYPE') then
    error(text)
  end
  error(redis.error_reply('NEWERCLAIM ' .. key))
end

-- The rest says when it expires, as SET takes it.
local function write_claim(key, state, holder, request, abandoned_ms, waited, answer, ...)
  redis.call('SET', key, table.concat({ state, holder, request, abandoned_ms, waited, answer }, ' '), ...)
end
