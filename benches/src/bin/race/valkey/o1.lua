-- "admit" and "release" of literal.lua, tuned: running sums replace the scan of the peers, and all state is packed into
-- the policy's hash, so that it takes one read and one write. Only the index of idle tenants grows with their number.

local target, tenant = KEYS[1], ARGV[3]
local now, priority, cost = tonumber(ARGV[2]), tonumber(ARGV[4]), tonumber(ARGV[5])
local l2, l3_of, seen = "L2:" .. ARGV[4], "L3:" .. ARGV[4] .. ":", target .. ":seen:" .. ARGV[4]
local stored = redis.call("HMGET", target, "p1", "p2", "p3", "requests", "tokens", "burst_s", "idle_ms",
  "weight:" .. tenant, "L1", l2, l3_of .. tenant)
local request_rate, token_rate, burst = tonumber(stored[4]), tonumber(stored[5]), tonumber(stored[6])
local active_since, weight = now - stored[7], tonumber(stored[8]) or 1
local min, max, FULL, NEVER = math.min, math.max, math.huge, -math.huge

-- The target's bucket, and when each priority last asked.
local at1, requests1, tokens1, asked = 0, FULL, FULL, { NEVER, NEVER, NEVER }
if stored[9] then at1, requests1, tokens1, asked[1], asked[2], asked[3] = struct.unpack("dddddd", stored[9]) end
-- The priority's bucket, and the sums over its tenants.
local at2, requests2, tokens2, request_sum, token_sum = 0, FULL, FULL, 0, 0
if stored[10] then at2, requests2, tokens2, request_sum, token_sum = struct.unpack("ddddd", stored[10]) end
-- The tenant's terms of those sums, and its bucket.
local request_term, token_term, at3, share3 = 0, 0, 0, FULL
if stored[11] then request_term, token_term, at3, share3 = struct.unpack("dddd", stored[11]) end

local wait = math.huge
if ARGV[1] == "release" then
  tokens1, tokens2, share3 = tokens1 - cost, tokens2 - cost, share3 - cost / token_rate
else
  for _, idle in ipairs(redis.call("ZRANGEBYSCORE", seen, "-inf", active_since - 1)) do
    if idle == tenant then
      share3 = FULL
    else
      local its_requests, its_tokens = struct.unpack("dd", redis.call("HGET", target, l3_of .. idle))
      request_sum, token_sum = request_sum - its_requests, token_sum - its_tokens
      redis.call("HDEL", target, l3_of .. idle)
      redis.call("ZREM", seen, idle)
    end
  end
  redis.call("ZADD", seen, ARGV[2], tenant)

  local share = max(1 / request_rate, cost / token_rate)
  local calls = weight / share
  request_sum, token_sum = request_sum - request_term + calls, token_sum - token_term + calls * cost
  request_term, token_term = calls, calls * cost

  asked[priority] = now
  local active = 0
  for class = 1, 3 do
    if asked[class] >= active_since then active = active + stored[class] end
  end
  local part = stored[priority] / active

  local function take(level, at, rate, need)
    level = min(max(rate * burst, need), level + rate * max(0, now - at) / 1000)
    if level < need then wait = min(wait, (need - level) / rate) end
    return level - need
  end
  local left = {
    take(requests1, at1, request_rate, 1),
    take(tokens1, at1, token_rate, cost),
    take(requests2, at2, request_rate * part, 1),
    take(tokens2, at2, token_rate * part, cost),
    take(share3, at3, weight * min(request_rate / request_sum, token_rate / token_sum), share),
  }
  if wait == math.huge then
    at1, at2, at3, requests1, tokens1, requests2, tokens2, share3 = now, now, now, unpack(left)
  end
end

local fields = {
  "L1", struct.pack("dddddd", at1, requests1, tokens1, unpack(asked)),
  l2, struct.pack("ddddd", at2, requests2, tokens2, request_sum, token_sum),
  l3_of .. tenant, struct.pack("dddd", request_term, token_term, at3, share3),
}
-- A release does not bring back a tenant that was evicted.
redis.call("HSET", target, unpack(fields, 1, request_term > 0 and 6 or 4))
return wait < math.huge and math.ceil(1000 * wait) or 0
