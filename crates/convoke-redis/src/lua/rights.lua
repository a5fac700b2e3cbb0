-- Answers which of these commands the user may not run, and runs none of them.
-- ARGV: one of our keys, then each command and the number of arguments that it needs after the key
local denied = {}
if not redis.acl_check_cmd then -- Before 7.0: the version is what has to be told.
  return denied
end
if not redis.acl_check_cmd('eval', '', '0') then
  denied[1] = 'eval'
end
if not redis.acl_check_cmd('time') then
  denied[#denied + 1] = 'time'
end
for at = 2, #ARGV, 2 do
  -- Redis 8.6.2 and later check the number of arguments.
  local arguments = {}
  for argument = 1, tonumber(ARGV[at + 1]) do
    arguments[argument] = '0'
  end
  if not redis.acl_check_cmd(ARGV[at], ARGV[1], unpack(arguments)) then
    denied[#denied + 1] = ARGV[at]
  end
end
return denied
