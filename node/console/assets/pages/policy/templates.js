// Policies to begin a new target with.

/** @typedef {{ id: string, title: string, about: string, text: string }} Template */

/** @type {Template[]} */
export const TEMPLATES = [
  {
    id: "rate",
    title: "A rate limit",
    about: "Requests and tokens per minute, shared by two priorities.",
    text: `[[target]]
name = "provider/model"

[[target.limit]]
dimension = "requests"
cap = 600
per = "1m"

[[target.limit]]
dimension = "tokens"
cap = 400_000
per = "1m"

# While both have calls waiting, they share the caps five to one.
[[target.priority]]
name = "interactive"
weight = 5

[[target.priority]]
name = "batch"
weight = 1
`,
  },
  {
    id: "provider",
    title: "Follow a provider",
    about: "Learns the limits of each model from the provider's responses.",
    text: `[[target]]
name = "provider/all"

# The name of a profile, or "any" to take it from each call's label "provider".
provider = "openai"

# The percentage of the provider's limits that this target may use.
share = 90
`,
  },
  {
    id: "upstreams",
    title: "Several upstreams",
    about: "Sends each call to the key or deployment where it would finish first.",
    text: `[[target]]
name = "provider/routed"
provider = "any"

# Callers and gateways know the address and the key of each upstream by its name.
[[target.upstream]]
name = "reserved"
profile = "azure"

[[target.upstream]]
name = "on-demand"
profile = "azure"
# It gets a call only if that saves the call this much waiting.
spill_after = "2s"
`,
  },
  {
    id: "budgets",
    title: "Budgets for tenants",
    about: "Prices, tiers, and a monthly budget for each tenant.",
    text: `[[target]]
name = "provider/assistant"
tiers = { premium = [] }
priority = [{ name = "normal", weight = 1 }]

# US dollars per million tokens, by model. "*" stands for all others.
prices.model."*" = { input_tokens = "1.00", output_tokens = "5.00" }

[[target.limit]]
name = "monthly budget"
each = "tenant"
kind = "fixed"
per = "month"
cap = "$50"
caps = { "tier:premium" = "$500" }
# A running call counts for the most that it can cost, up to reserve_max.
estimate = "reserve"
reserve_max = "$0.25"
# A call over the budget is rejected, and does not wait for the reset.
queue_max = 0
`,
  },
  {
    id: "credit",
    title: "Sell credit",
    about: "Tenants spend what you add to their balance, and each member has a weekly cap.",
    text: `[[target]]
name = "provider/credit"
priority = [{ name = "normal", weight = 1 }]

# US dollars per million tokens, by model. "*" stands for all others.
prices.model."*" = { input_tokens = "1.00", output_tokens = "5.00" }
# The ledger has a row for each tenant, model and value of this label.
ledger_label = "user"

# Credit never resets. A tenant begins with the cap, and top-ups add to it.
[[target.limit]]
name = "credit"
each = "tenant"
kind = "fixed"
per = "never"
cap = "$0"
# A running call counts for the most that it can cost, and only one may overdraw the credit.
overdraft = true
# A call without credit is rejected at once, and its caller gets the status 402.
queue_max = 0
refuse_with = 402
# With a [webhook] in the nodes' configuration, this sends a notice when credit runs low.
# notify_below = "$5"

[[target.limit]]
name = "member"
each = "user"
kind = "fixed"
per = "week"
cap = "$20"
overdraft = true
queue_max = 0
`,
  },
  {
    id: "slots",
    title: "Calls at a time",
    about: "For a server of your own that runs only so many jobs at once.",
    text: `[[target]]
name = "cluster/jobs"
priority = [{ name = "normal", weight = 1 }]

[[target.limit]]
name = "running jobs"
dimension = "requests"
kind = "slots"
cap = 8
# A slot is freed this long after its worker's last heartbeat.
ttl = "30s"
`,
  },
];
