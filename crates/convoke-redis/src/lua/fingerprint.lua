#!lua flags=no-writes
-- Returns the fingerprint of a record, or an empty string.
-- KEYS: the record
local state, _, request = read_claim(KEYS[1])
return { state and string.match(request, ' (%S+) ') or '' }
