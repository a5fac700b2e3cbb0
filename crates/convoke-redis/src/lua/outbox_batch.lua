-- The end of outbox_take and outbox_settle. It adds the batch to `answer`, starting with the page `rows`.
-- Rows are read in pages, because each may have megabytes.
local bytes = 0
while true do
  for _, row in ipairs(rows) do
    answer[#answer + 1] = row[1]
    answer[#answer + 1] = row[2][2]
    answer[#answer + 1] = row[2][4]
    rows_left, bytes = rows_left - 1, bytes + #row[2][4]
    if rows_left == 0 or bytes >= bytes_max then
      return answer
    end
  end
  if #rows < page then
    return answer
  end
  rows = redis.call('XRANGE', KEYS[1], '(' .. rows[#rows][1], '+', 'COUNT', page)
end
