-- Algorithm 1 and the signed release of Kosorin et al. (arXiv:2611.02926), step by step: token buckets for the target
-- (L1), the priority (L2) and the tenant (L3), whose rate follows from a scan of its peers.
--
-- KEYS[1]  the policy, a hash: requests and tokens (per second), burst_s, idle_ms, p1 to p3 (weights), weight:TENANT
-- ARGV     operation, time in ms, tenant, priority (1 to 3), tokens
--
-- "admit" asks for one request and the tokens, and returns 0 or the milliseconds after which to ask again. "release"
-- takes actual minus estimated tokens. "activate" only makes the tenant a peer.

local target, operation, tenant = KEYS[1], ARGV[1], ARGV[3]
local now, priority, cost = tonumber(ARGV[2]), tonumber(ARGV[4]), { 1, tonumber(ARGV[5]) }
local policy = redis.call("HMGET", target, "p1", "p2", "p3", "requests", "tokens", "burst_s", "idle_ms", "weight:" .. tenant)
local rates, burst = { tonumber(policy[4]), tonumber(policy[5]) }, tonumber(policy[6])
local active_since, weight = now - policy[7], tonumber(policy[8]) or 1

-- Buckets are hashes: "at", and a level for each dimension.
local l1, l2, l3_of = target .. ":L1", target .. ":L2:" .. ARGV[4], target .. ":L3:" .. ARGV[4] .. ":"
local peers, seen_in = target .. ":peers:" .. ARGV[4], target .. ":seen:"
local seen = seen_in .. ARGV[4]

if operation == "release" then
  local function debit(bucket, dimension, units)
    local level = redis.call("HGET", bucket, dimension)
    if level then redis.call("HSET", bucket, dimension, level - units) end
  end
  debit(l1, "2", cost[2])
  debit(l2, "2", cost[2])
  debit(l3_of .. tenant, "1", cost[2] / rates[2])
  return 0
end

for _, idle in ipairs(redis.call("ZRANGEBYSCORE", seen, "-inf", active_since - 1)) do
  redis.call("ZREM", seen, idle)
  redis.call("HDEL", peers, idle)
  redis.call("DEL", l3_of .. idle)
end
redis.call("ZADD", seen, ARGV[2], tenant)
redis.call("HSET", peers, tenant, weight .. " " .. ARGV[5])
if operation == "activate" then return 0 end

local function dominant_share(tokens) return math.max(1 / rates[1], tokens / rates[2]) end

-- What all peers would use if each got its weight in dominant share.
local requests, tokens = 0, 0
for _, peer in ipairs(redis.call("HVALS", peers)) do
  local its_weight, its_tokens = string.match(peer, "(%S+) (%S+)")
  its_tokens = tonumber(its_tokens)
  local calls = its_weight / dominant_share(its_tokens)
  requests, tokens = requests + calls, tokens + calls * its_tokens
end

-- Idle priorities lend their part.
local active = 0
for class = 1, 3 do
  if class == priority or redis.call("ZCOUNT", seen_in .. class, active_since, "+inf") > 0 then
    active = active + policy[class]
  end
end
local part = policy[priority] / active

-- Refills a bucket and returns what the call would leave in it.
local wait = math.huge
local function take(bucket, its_rates, needs)
  local stored, left = redis.call("HMGET", bucket, "1", "2", "at"), {}
  for dimension, rate in ipairs(its_rates) do
    local need = needs[dimension]
    local level = math.max(rate * burst, need)
    if stored[3] then level = math.min(level, stored[dimension] + rate * math.max(0, now - stored[3]) / 1000) end
    if level < need then wait = math.min(wait, (need - level) / rate) end
    left[dimension] = level - need
  end
  return left
end

local left1 = take(l1, rates, cost)
local left2 = take(l2, { rates[1] * part, rates[2] * part }, cost)
local left3 = take(l3_of .. tenant, { weight * math.min(rates[1] / requests, rates[2] / tokens) }, { dominant_share(cost[2]) })
if wait < math.huge then return math.ceil(1000 * wait) end

redis.call("HSET", l1, "at", ARGV[2], "1", left1[1], "2", left1[2])
redis.call("HSET", l2, "at", ARGV[2], "1", left2[1], "2", left2[2])
redis.call("HSET", l3_of .. tenant, "at", ARGV[2], "1", left3[1])
return 0
