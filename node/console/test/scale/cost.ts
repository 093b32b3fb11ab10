/**
 * What open consoles cost the leader of a busy target, in rounds that alternate without and with them.
 *
 * The callers are those of `race` in benches, in a closed loop. The consoles are recorded requests, since browsers would
 * take the processors from the servers.
 */

import { spawn } from "node:child_process";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import type { Servers } from "../support/index.ts";
import { BUSY } from "./fill.ts";

/** A request of a page, with its time since the recording began and since 1970. */
export interface Asked {
  readonly url: string;
  readonly afterMs: number;
  readonly at: number;
}

interface Plan {
  readonly rounds: number;
  readonly seconds: number;
  readonly recordedS: number;
  readonly tenants: number;
}

const CALLERS = 256;
/** The unit of times in /proc. */
const TICK_US = 10_000;

export function median(values: number[]): number {
  const sorted = values.toSorted((a, b) => a - b);
  return ((sorted[sorted.length >> 1] ?? NaN) + (sorted[(sorted.length - 1) >> 1] ?? NaN)) / 2;
}

function processorUs(pid: number | undefined): number {
  const fields = readFileSync(`/proc/${pid ?? 0}/stat`, "utf8")
    .replace(/^.*\) /, "")
    .split(" ");
  return (Number(fields[11]) + Number(fields[12])) * TICK_US;
}

async function leaderOf(servers: Servers): Promise<number> {
  const { target } = await servers.api(1).get<{ target: { shard: number } }>("target", { target: BUSY, brief: true });
  const { routes } = await servers.api(1).get<{ routes: { shard: number; leader: number }[] }>("routes");
  return routes.find((it) => it.shard === target.shard)?.leader ?? 0;
}

/** Sends a request as the page would now: to this node, and for a range of time that has moved on. */
async function repeat({ url, at }: Asked, host: string): Promise<boolean> {
  const moved = new URL(url);
  moved.host = host;
  for (const [name, value] of new URL(url).searchParams) {
    if (name.endsWith("_unix_s"))
      moved.searchParams.set(name, String(Number(value) + 60 * Math.round((Date.now() - at) / 60_000)));
  }
  const response = await fetch(moved);
  await response.arrayBuffer();
  return response.ok;
}

/** Plays the next part of each recording. They are staggered, as people do not open their consoles in the same moment. */
function play(consoles: Asked[][], host: string, plan: Plan, round: number): Promise<boolean[]> {
  const [lengthMs, roundMs] = [plan.recordedS * 1000, plan.seconds * 1000];
  const sent = consoles.flatMap((recording, index) =>
    recording.flatMap((asked) => {
      const from = (round * roundMs + (index * lengthMs) / consoles.length) % lengthMs;
      const times = [];
      for (let ms = (asked.afterMs - from + lengthMs) % lengthMs; ms < roundMs; ms += lengthMs) times.push(ms);
      return times.map((ms) => sleep(ms).then(() => repeat(asked, host)));
    }),
  );
  return Promise.all(sent);
}

/** Runs the callers for one round, with `meanwhile` beside them. */
async function trial(servers: Servers, leader: number, plan: Plan, meanwhile: () => Promise<boolean[]>) {
  const gate = {
    system: "weir",
    seeds: servers.ids.map((it) => servers.address(it)),
    targets: [BUSY],
    is_in_step: false,
    path: "session",
  };
  const load = {
    gate,
    work: "admit-release",
    outstanding: CALLERS,
    tenants: plan.tenants,
    seconds: plan.seconds,
    rounds: 1,
  };
  const child = spawn(process.env.RACE_BIN ?? "race", ["load", JSON.stringify(load)], {
    stdio: ["pipe", "pipe", "inherit"],
  });
  const ended = once(child, "exit");
  const lines = createInterface(child.stdout)[Symbol.asyncIterator]();
  const line = async () => {
    const next = await lines.next();
    if (next.done) throw new Error("the load generator has ended");
    return next.value;
  };
  await line();
  const before = processorUs(servers.pid(leader));
  child.stdin.write("\n");
  const [tally, answers] = await Promise.all([line(), meanwhile()]);
  const usedUs = processorUs(servers.pid(leader)) - before;
  child.stdin.end();
  await ended;
  // Each call is two operations, an admission and a release.
  const { operations, seconds } = JSON.parse(tally) as { operations: number; seconds: number };
  return { rate: operations / 2 / seconds, us: usedUs / (operations / 2), answers };
}

/** The part of a core, in percent, that the consoles add to the leader without callers, whose noise would hide it. */
async function idleCost(servers: Servers, leader: number, consoles: Asked[][], plan: Plan): Promise<number[]> {
  const percentDuring = async (work: () => Promise<unknown>) => {
    const [before, began] = [processorUs(servers.pid(leader)), performance.now()];
    await Promise.all([work(), sleep(plan.seconds * 1000)]);
    return (processorUs(servers.pid(leader)) - before) / (performance.now() - began) / 10;
  };
  const watch = (round: number) => () => play(consoles, servers.address(leader), plan, round);
  // The leader first forgets the calls of the last rounds, and stores what it has counted of them.
  await watch(0)();
  const added = [];
  for (let round = 0; round < plan.rounds; round++) {
    const without = await percentDuring(() => Promise.resolve());
    added.push((await percentDuring(watch(round))) - without);
  }
  return added;
}

export async function measureCost(servers: Servers, consoles: Asked[][], plan: Plan): Promise<void> {
  const leader = await leaderOf(servers);
  const losses: [number[], number[]] = [[], []];
  console.log(
    `\n${consoles.length} consoles on the leader of a target with ${CALLERS} callers, in rounds of ${plan.seconds} s:\n`,
  );
  console.log("| round | admissions/s without | with | leader's µs per admission without | with | requests | failed |");
  console.log("|--:|--:|--:|--:|--:|--:|--:|");
  for (let round = 0; round < plan.rounds; round++) {
    const alone = () => trial(servers, leader, plan, () => Promise.resolve([]));
    const watched = () => trial(servers, leader, plan, () => play(consoles, servers.address(leader), plan, round));
    // The state grows as calls are made, so neither kind always comes first.
    const early = round % 2 === 1 ? await watched() : undefined;
    const without = await alone();
    const { rate, us, answers } = early ?? (await watched());
    const figures = [without.rate.toFixed(0), rate.toFixed(0), without.us.toFixed(1), us.toFixed(1)];
    console.log(`| ${[round + 1, ...figures, answers.length, answers.filter((it) => !it).length].join(" | ")} |`);
    losses[0].push(100 * (1 - rate / without.rate));
    losses[1].push(100 * (us / without.us - 1));
  }
  const idle = await idleCost(servers, leader, consoles, plan);
  if ((await leaderOf(servers)) !== leader) throw new Error("the leader has changed, so the figures are void");
  const [fewer, dearer, alone] = [...losses, idle].map(
    (it) => `${median(it).toFixed(1)} % (${Math.min(...it).toFixed(1)} to ${Math.max(...it).toFixed(1)})`,
  );
  console.log(
    `\nAt the median, the consoles cost ${fewer ?? ""} of the admissions, and add ${dearer ?? ""} to the leader's time for each.`,
  );
  console.log(`Without callers, they add ${alone ?? ""} of a core to the leader.`);
}
