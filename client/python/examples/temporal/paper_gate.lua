-- The gate of Kosorin et al., "Dispatch Control for Priority-Based, Multi-Tenant Workflows under Multi-Resource
-- External Rate Limits" (arXiv:2611.02926): Algorithm 1, and the signed release of section IV-C. Tenants weigh the same.
--
-- KEYS[1]  prefix of the target's keys
-- ARGV     "admit" or "release", policy, tenant, priority (1 is highest), requests, tokens
-- policy   JSON: {"rates": [requests/s, tokens/s], "weights": [0.5, 0.3, 0.2], "burst_s": 1, "idle_s": 5}
--
-- "admit" returns 0, or the milliseconds after which to ask again. "release" takes actual minus estimated use.

local prefix, operation, policy = KEYS[1], ARGV[1], cjson.decode(ARGV[2])
local tenant, priority = ARGV[3], tonumber(ARGV[4])
local cost = { tonumber(ARGV[5]), tonumber(ARGV[6]) }
local rates = policy.rates
local clock = redis.call("TIME")
local now = clock[1] + clock[2] / 1e6

local levels = prefix .. ":levels"
local function tenants_of(class) return prefix .. ":tenants:" .. class end
local function share_of(name) return "L3:" .. priority .. ":" .. name end

local function read(name)
  local stored = redis.call("HGET", levels, name)
  if stored then return struct.unpack("dd", stored) end
end

local function write(name, level, at) redis.call("HSET", levels, name, struct.pack("dd", level, at)) end

-- The part of the cap that this priority gets: idle ones lend theirs.
local function priority_part()
  local active = 0
  for class, weight in ipairs(policy.weights) do
    active = active + weight * redis.call("EXISTS", tenants_of(class))
  end
  return policy.weights[priority] / active
end

-- Dominant share per second of each active tenant of this priority (equation 1). Evicts the idle ones.
local function tenant_rate()
  local peers, requests, tokens = redis.call("HGETALL", tenants_of(priority)), 0, 0
  for i = 1, #peers, 2 do
    local seen, its_requests, its_tokens = struct.unpack("ddd", peers[i + 1])
    if now - seen > policy.idle_s then
      redis.call("HDEL", tenants_of(priority), peers[i])
      redis.call("HDEL", levels, share_of(peers[i]))
    else
      requests, tokens = requests + its_requests, tokens + its_tokens
    end
  end
  return math.min(rates[1] / requests, rates[2] / tokens)
end

local function admit()
  local share = math.max(cost[1] / rates[1], cost[2] / rates[2])
  redis.call("HSET", tenants_of(priority), tenant, struct.pack("ddd", now, cost[1] / share, cost[2] / share))
  redis.call("PEXPIRE", tenants_of(priority), math.ceil(1000 * policy.idle_s))

  local part = priority_part()
  local buckets = { { name = share_of(tenant), rate = tenant_rate(), need = share } }
  for dimension, rate in ipairs(rates) do
    table.insert(buckets, { name = "L1:" .. dimension, rate = rate, need = cost[dimension] })
    table.insert(buckets, { name = "L2:" .. priority .. ":" .. dimension, rate = rate * part, need = cost[dimension] })
  end

  local wait = math.huge
  for _, bucket in ipairs(buckets) do
    local depth = math.max(bucket.rate * policy.burst_s, bucket.need)
    local level, at = read(bucket.name)
    bucket.level = level and math.min(depth, level + bucket.rate * math.max(0, now - at)) or depth
    if bucket.level < bucket.need then wait = math.min(wait, (bucket.need - bucket.level) / bucket.rate) end
  end
  if wait < math.huge then return math.ceil(1000 * wait) end

  for _, bucket in ipairs(buckets) do write(bucket.name, bucket.level - bucket.need, now) end
  return 0
end

local function release()
  local function debit(name, units)
    local level, at = read(name)
    if level then write(name, level - units, at) end
  end
  -- Only tokens are estimated.
  debit("L1:2", cost[2])
  debit("L2:" .. priority .. ":2", cost[2])
  debit(share_of(tenant), cost[2] / rates[2])
  return 0
end

if operation == "admit" then return admit() end
if operation == "release" then return release() end
return redis.error_reply("the operation must be admit or release")
