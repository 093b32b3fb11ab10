// The tables of nodes, shards and moves.

import { table } from "../../components/table.js";
import { badge, name, twoLines } from "../../components/text.js";
import { h } from "../../lib/dom.js";
import { NONE, count, dateTime, duration, list, plural } from "../../lib/format.js";
import { expiryTone, leads, numbered } from "./health.js";

/** @import { Member, Membership, NodeStatus, StatusResponse } from "../../../types/api.js" */
/** @import { Shard, movesOf } from "./health.js" */
/** @typedef {{ id: number, node: NodeStatus | undefined, member: Member | undefined }} NodeRow */

const SHARD_STATES = {
  diverged: badge({ tone: "bad" }, "Replicas differ"),
  leaderless: badge({ tone: "bad" }, "No leader"),
  degraded: badge({ tone: "warn" }, "Degraded"),
  ok: badge({ tone: "good" }, "Healthy"),
};

/** @param {NodeRow} row */
function nodeState({ node, member }) {
  if (member?.state === "MEMBER_STATE_INVITED") return badge({ tone: "info" }, "Invited");
  if (!node?.reachable) return badge({ tone: "bad" }, "No answer");
  if (node.refused_by.length > 0)
    return twoLines(badge({ tone: "bad" }, "Refused"), `by ${numbered("node", node.refused_by)}`);
  if (node.unreachable_from.length > 0)
    return twoLines(badge({ tone: "warn" }, "Cut off"), `from ${numbered("node", node.unreachable_from)}`);
  if (member?.state === "MEMBER_STATE_LEAVING") return badge({ tone: "info" }, "Leaving");
  return node.drained ? badge({ tone: "info", icon: "pause" }, "Drained") : badge({ tone: "good" }, "Up");
}

/** @param {number | undefined} unixS @param {number} nowS */
function expires(unixS, nowS) {
  if (unixS === undefined) return NONE;
  const tone = expiryTone(unixS, nowS);
  const text = unixS <= nowS ? "Expired" : `In ${duration((unixS - nowS) * 1e6)}`;
  return twoLines(tone ? badge({ tone }, text) : text, dateTime(unixS));
}

/** @param {StatusResponse} status @param {Membership | undefined} members @param {number} nowS */
export function nodesTable({ nodes }, members, nowS) {
  const ids = [...new Set([...nodes, ...(members?.members ?? [])].map((it) => it.node_id))].sort((a, b) => a - b);
  const rows = ids.map((id) => ({
    id,
    node: nodes.find((it) => it.node_id === id),
    member: members?.members.find((it) => it.node_id === id),
  }));
  /** @param {(node: NodeStatus) => import("../../lib/dom.js").Child} view */
  const ifUp =
    (view) =>
    (/** @type {NodeRow} */ { node }) =>
      node?.reachable ? view(node) : NONE;
  /** @param {NodeRow} row */
  const place = ({ member }) => [member?.region, member?.zone, member?.edge && "edge node"].filter(Boolean).join(", ");
  const hasTls = nodes.some((it) => it.certificate_expires_unix_s !== undefined);
  return table({
    label: "Nodes",
    rows,
    key: (it) => it.id,
    columns: [
      { title: "Node", cell: (it) => twoLines(`Node ${it.id}`, place(it) && name(place(it))) },
      { title: "State", cell: nodeState },
      {
        title: "Addresses",
        wide: true,
        cell: ({ node }) => (node ? twoLines(name(node.address), ["peers: ", name(node.peer_address)]) : NONE),
      },
      { title: "Version", cell: ifUp((it) => twoLines(name(it.version), name(it.commit))) },
      hasTls && {
        title: "Certificate expires",
        wide: true,
        cell: ifUp((it) => expires(it.certificate_expires_unix_s, nowS)),
      },
      hasTls && {
        title: "Authority expires",
        wide: true,
        cell: ifUp((it) => expires(it.authority_expires_unix_s, nowS)),
      },
      { title: "Up for", numeric: true, cell: ifUp((it) => duration(it.uptime_us)) },
      {
        title: "Leads",
        numeric: true,
        cell: ifUp((it) =>
          it.groups.length === 0
            ? "None"
            : `${count(it.groups.filter((group) => leads(it.node_id, group)).length)} of ${plural(it.groups.length, "shard")}`,
        ),
      },
    ],
  });
}

/** @param {Shard[]} rows @param {Membership | undefined} members */
export function shardsTable(rows, members) {
  /** @param {Shard} shard */
  const leader = ({ shard, leader }) => {
    const wanted = members?.shards[shard]?.wanted_leader;
    if (leader === undefined) return NONE;
    return [
      `Node ${leader}`,
      Boolean(wanted) && wanted !== leader && h("span", { class: "note" }, ` in place of node ${wanted ?? 0}`),
    ];
  };
  /** @param {Shard} shard */
  const replicas = ({ voters, lost }) => [
    voters.length > 0 ? `Nodes ${list(voters)}`.replace(/^Nodes (\d+)$/, "Node $1") : NONE,
    lost.length > 0 && h("span", { class: "note" }, ` (${list(lost)} missing)`),
  ];
  /** @param {number | undefined} value */
  const known = (value) => (value === undefined ? NONE : count(value));
  return table({
    label: "Shards",
    rows,
    key: (it) => it.shard,
    columns: [
      { title: "Shard", cell: (it) => `Shard ${it.shard}` },
      { title: "State", cell: (it) => SHARD_STATES[it.state] },
      { title: "Leader", cell: leader },
      { title: "Replicas", cell: replicas },
      Boolean(members?.shards.some((it) => it.home)) && {
        title: "Home",
        cell: (it) => name(members?.shards[it.shard]?.home?.place ?? NONE),
      },
      { title: "Targets", numeric: true, cell: (it) => known(it.targets) },
      { title: "Term", numeric: true, cell: (it) => count(it.term) },
      { title: "Entries applied", numeric: true, cell: (it) => known(it.applied) },
    ],
  });
}

/** @param {ReturnType<typeof movesOf>} rows */
export function movesTable(rows) {
  return table({
    label: "Moves",
    rows,
    key: (it) => it.title,
    columns: [
      { title: "Group", cell: (it) => it.title },
      {
        title: "State",
        cell: (it) =>
          it.moving_to.length > 0
            ? badge({ tone: "info", icon: "activity" }, "Moving")
            : badge({ icon: "clock" }, "Waiting"),
      },
      { title: "Now on", cell: (it) => numbered("node", it.voters) },
      { title: "Moves to", cell: (it) => (it.moving_to.length > 0 ? numbered("node", it.moving_to) : NONE) },
      { title: "In the end on", cell: (it) => numbered("node", it.wanted) },
    ],
  });
}
