/** Gives a cluster many targets, and many tenants with spend. */

import { until, type Api } from "../support/index.ts";

/** The target that all tenants call, and whose policy names 10,000 of them. */
export const BUSY = "busy/chat";
const AT_ONCE = 16;
const CALLS_PER_REPORT = 256;

/** The priority and the dimensions are those of the load generator. No limit binds. */
function policyOf(target: string, more = ""): string {
  return `[[target]]
name = "${target}"
estimate = "reserve"
prices.model."*" = { tokens = "2" }
priority = [{ name = "p1", weight = 5 }, { name = "p2", weight = 3 }]
limit = [
  { dimension = "requests", cap = 1_000_000_000_000, per = "1h", burst = "1h" },
  { dimension = "tokens", cap = 1_000_000_000_000, per = "1h", burst = "1h" },
  { name = "budget", each = "tenant", kind = "fixed", per = "month", cap = "$1000000" },
]
${more}`;
}

async function times(count: number, work: (index: number) => Promise<unknown>): Promise<void> {
  let next = 0;
  const worker = async () => {
    while (next < count) await work(next++);
  };
  await Promise.all(Array.from({ length: AT_ONCE }, worker));
}

/** So many reports at once can overload a node. One that it refuses is sent again, as a client would. */
async function report(api: Api, calls: readonly object[]): Promise<void> {
  await until(async () => {
    try {
      await api.post("report", { calls });
      return true;
    } catch (error) {
      if (String(error).includes('"reason":"OVERLOADED"')) return false;
      throw error;
    }
  }, "room for a report");
}

/** Each tenant has a call at the busy target, and one at another. */
export async function fill(api: Api, targets: number, tenants: number): Promise<void> {
  const other = (index: number) => `pool-${(index % targets) % 100}/model-${index % targets}`;
  await api.apply(policyOf(other(0)));
  const { policy } = (await api.get<{ target: { policy: object } }>("target", { target: other(0) })).target;
  await times(targets, (index) => api.send("PUT", "target", {}, { target: other(index), policy }));
  const weights = Array.from({ length: Math.min(tenants, 10_000) }, (_, index) => `tenant-${index} = 200`);
  await api.apply(policyOf(BUSY, `tenant_weights = { ${weights.join(", ")} }`));

  const calls = [() => BUSY, other].flatMap((targetOf) =>
    Array.from({ length: tenants }, (_, index) => ({
      target: targetOf(index),
      tenant: `tenant-${index}`,
      id: `call-${index}`,
      attempt: "1",
      priority: "p1",
      labels: { model: `model-${index % 8}` },
      actual: { requests: 1, tokens: 1000 + ((index * 7919) % 100_000) },
    })),
  );
  calls.sort((a, b) => a.target.localeCompare(b.target));
  await times(Math.ceil(calls.length / CALLS_PER_REPORT), (index) =>
    report(api, calls.slice(index * CALLS_PER_REPORT, (index + 1) * CALLS_PER_REPORT)),
  );

  const day = (after: number) => new Date(Date.now() + after * 86_400_000).toISOString().slice(0, 10);
  const spend = () => api.get<{ calls: number }>("spend", { from_day: day(-1), to_day: day(0), by: "SPEND_BY_DAY" });
  await until(async () => (await spend()).calls >= calls.length, "the spend of all calls");
}
