// What follows from the reports of all nodes. It concludes as `weir ctl status` does.

import { count, duration, list } from "../../lib/format.js";

/** @import { GroupPlacement, GroupStatus, Membership, NodeStatus, StatusResponse } from "../../../types/api.js" */
/** @import { Tone } from "../../components/text.js" */
/** @typedef {ReturnType<typeof shardOf>} Shard */
/** @typedef {{ tone: Tone, title: string, text: string }} Finding */

/** A renewal never counts as overdue earlier than this before the end. */
const EXPIRY_WARNING_S = 14 * 86_400;

/** "node 1" or "nodes 1 and 2". @param {string} kind @param {readonly number[]} ids */
export function numbered(kind, ids) {
  if (ids.length > 8) return `${count(ids.length)} ${kind}s`;
  return `${kind}${ids.length > 1 ? "s" : ""} ${list(ids)}`;
}

/** A leader that has lost its quorum reports no leader. @param {number} node @param {GroupStatus} group */
export function leads(node, group) {
  return group.role === "GROUP_ROLE_LEADER" && group.leader === node;
}

/** @param {StatusResponse} status @param {number} shard */
export function shardOf({ nodes }, shard) {
  const replicas = nodes.flatMap((node) =>
    node.groups.filter((it) => it.shard === shard).map((it) => ({ ...it, node })),
  );
  const term = Math.max(0, ...replicas.map((it) => it.term));
  const newest = replicas.filter((it) => it.term === term);
  /** @param {number} id */
  const replicaOn = (id) => replicas.find((it) => it.node.node_id === id);
  // What the others say counts only if the leader itself has not answered.
  const leader = (
    newest.find((it) => leads(it.node.node_id, it)) ?? newest.find((it) => it.leader !== 0 && !replicaOn(it.leader))
  )?.leader;
  const furthest = replicas.toSorted((a, b) => a.applied_index - b.applied_index).at(-1);
  const voters = furthest?.voters ?? [];
  const lost = voters.filter((id) => {
    const node = replicaOn(id)?.node;
    return (
      !node || nodes.length - node.refused_by.length <= nodes.length / 2 || node.unreachable_from.includes(leader ?? 0)
    );
  });
  const digested = replicas.filter((it) => it.digest);
  const isDiverged = digested.some((a) =>
    digested.some((b) => a.applied_index === b.applied_index && a.digest !== b.digest),
  );
  /** @type {"diverged" | "leaderless" | "degraded" | "ok"} */
  const state = isDiverged ? "diverged" : leader === undefined ? "leaderless" : lost.length > 0 ? "degraded" : "ok";
  return {
    shard,
    state,
    leader,
    term,
    voters,
    lost,
    applied: furthest?.applied_index,
    targets: furthest?.targets,
    rules: furthest?.rules,
  };
}

/** @param {StatusResponse} status */
export function shardsOf(status) {
  return Array.from({ length: status.shards }, (_, shard) => shardOf(status, shard));
}

/** The level in force and the highest that a node allows, with the nodes that this waits for. @param {StatusResponse} status */
export function levelsOf(status) {
  const rules = shardsOf(status).flatMap((it) => it.rules ?? []);
  // Programs that report no level have the version of their rules as their level.
  const level = Math.max(1, rules.length > 0 ? Math.min(...rules) : 1, ...status.nodes.map((it) => it.feature_level));
  const highest = Math.max(level, ...status.nodes.map((it) => it.feature_level_max));
  const behind = status.nodes.filter((it) => it.feature_level_max < highest || it.refused_by.length > 0);
  return { level, highest, behind: behind.map((it) => it.node_id) };
}

/** The groups whose replicas move or have to. @param {Membership | undefined} members */
export function movesOf(members) {
  /** @type {(GroupPlacement & { title: string })[]} */
  const groups = members?.shards.map((it, shard) => ({ ...it, title: `Shard ${shard}` })) ?? [];
  if (members?.catalog) groups.unshift({ ...members.catalog, title: "Catalog" });
  const differs = (/** @type {GroupPlacement} */ it) =>
    it.wanted.length > 0 && it.voters.toSorted().join() !== it.wanted.toSorted().join();
  return groups.filter((it) => it.moving_to.length > 0 || differs(it));
}

/** @param {number} unixS @param {number} nowS @returns {Tone | undefined} */
export function expiryTone(unixS, nowS) {
  return unixS <= nowS ? "bad" : unixS - nowS <= EXPIRY_WARNING_S ? "warn" : undefined;
}

/** @param {NodeStatus[]} nodes @param {"certificate" | "authority"} kind @param {number} nowS @returns {Finding | false} */
function expiry(nodes, kind, nowS) {
  const ends = nodes
    .map((it) => ({ id: it.node_id, at: it[`${kind}_expires_unix_s`] ?? Infinity }))
    .filter((it) => expiryTone(it.at, nowS));
  const first = Math.min(...ends.map((it) => it.at));
  const when = first <= nowS ? "has expired" : `expires in ${duration((first - nowS) * 1e6)}`;
  const remedy =
    kind === "certificate"
      ? "Replace its files, unless that happens automatically. No restart is needed."
      : "Add a new authority on all nodes and clients, and issue their certificates again.";
  return (
    ends.length > 0 && {
      tone: first <= nowS ? "bad" : "warn",
      title: `${kind === "certificate" ? "A certificate" : "An authority"} ${when}`,
      text: `This concerns ${numbered(
        "node",
        ends.map((it) => it.id),
      )}. ${remedy}`,
    }
  );
}

/** What an operator should know, the most urgent first. @param {StatusResponse} status @param {number} nowS @returns {Finding[]} */
export function findingsOf(status, nowS) {
  const shards = shardsOf(status);
  /** @param {Shard["state"]} state */
  const which = (state) => shards.filter((it) => it.state === state).map((it) => it.shard);
  const [diverged, leaderless, degraded] = [which("diverged"), which("leaderless"), which("degraded")];
  const silent = status.nodes.filter((it) => !it.reachable).map((it) => it.node_id);
  const { level, highest, behind } = levelsOf(status);
  /** @type {(Finding | false)[]} */
  const findings = [
    diverged.length > 0 && {
      tone: "bad",
      title: `The replicas of ${numbered("shard", diverged)} differ`,
      text: "They have applied the same entries and reached different states. The runbook says what to do.",
    },
    leaderless.length > 0 && {
      tone: "bad",
      title:
        leaderless.length === shards.length
          ? "No shard has a leader"
          : `No leader for ${numbered("shard", leaderless)}`,
      text: "Without a quorum of its replicas a shard decides nothing, and its callers act as their mode says. The nodes and shards below are as this node sees them now.",
    },
    silent.length > 0 && {
      tone: "warn",
      title: `No answer from ${numbered("node", silent)}`,
      text:
        degraded.length > 0
          ? `With a replica missing, ${numbered("shard", degraded)} can bear fewer further failures.`
          : "Check the process and the peer port.",
    },
    expiry(status.nodes, "certificate", nowS),
    expiry(status.nodes, "authority", nowS),
    highest > Math.max(level, 2) && {
      tone: "info",
      title: `Feature level ${highest} is not in force yet`,
      text:
        behind.length > 0
          ? `It waits for ${numbered("node", behind)}.`
          : "All nodes allow it, so “weir ctl upgrade” can raise it. That cannot be undone.",
    },
  ];
  return findings.filter((it) => it !== false);
}
