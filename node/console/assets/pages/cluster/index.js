// The cluster itself. A node tells its status and its members without a quorum, so this page works when the others do not.

import { card, pageHeader, stat, stats } from "../../components/card.js";
import { failure, loaded, notice } from "../../components/notice.js";
import { pager } from "../../components/table.js";
import { names } from "../../components/text.js";
import { h } from "../../lib/dom.js";
import { NONE, count } from "../../lib/format.js";
import { audit } from "./audit.js";
import { findingsOf, levelsOf, movesOf, shardsOf } from "./health.js";
import { movesTable, nodesTable, shardsTable } from "./tables.js";

/** @import { Membership, StatusResponse } from "../../../types/api.js" */
/** @import { Page } from "../../lib/page.js" */

export const stylesheet = new URL("style.css", import.meta.url);

const EVERY_MS = 5000;
/** As many as a cluster has by default. */
const SHARDS = 16;

/** @param {Page} page */
export default function cluster(page) {
  const status = page.read("v1/status", () => ({}), EVERY_MS);
  const members = page.read("v1/members", () => ({}), EVERY_MS);
  const trail = audit(page);
  return () => [
    pageHeader({
      title: "Cluster",
      about: [
        "Which nodes answer, who leads each shard, and who changed what.",
        status.data && [" Its id is ", h("code", null, status.data.cluster_id), "."],
      ],
    }),
    members.error && !members.error.isOutage && failure(members.error, "The members and their placement are not known"),
    loaded(status, (it) => state(page, it, members.data?.membership, Math.floor(status.at / 1000))),
    trail(),
  ];
}

/** @param {Page} page @param {StatusResponse} status @param {Membership | undefined} members @param {number} nowS */
function state(page, status, members, nowS) {
  const moves = movesOf(members);
  const offset = page.number("offset");
  const shards = shardsOf(status).sort((a, b) => Number(a.state === "ok") - Number(b.state === "ok"));
  const footer = pager({
    offset,
    size: SHARDS,
    total: shards.length,
    onchange: (it) => page.set({ offset: it || "" }),
  });
  const paused = members?.settings?.moves === 0 && "No new move begins, because the placement settings allow none.";
  return [
    findingsOf(status, nowS).map(({ tone, title, text }) => notice({ tone, title }, text)),
    figures(status, members),
    card({ title: "Nodes" }, nodesTable(status, members, nowS)),
    moves.length > 0 && card({ title: "Moves of replicas", about: paused }, movesTable(moves)),
    card(
      { title: "Shards", about: "Each shard decides for a part of the targets. Those in trouble come first.", footer },
      shardsTable(shards.slice(offset, offset + SHARDS), members),
    ),
  ];
}

/** @param {StatusResponse} status @param {Membership | undefined} members */
function figures(status, members) {
  const up = status.nodes.filter((it) => it.reachable);
  const led = shardsOf(status).filter((it) => it.leader !== undefined).length;
  const versions = [...new Set(up.map((it) => it.version))];
  const builds = new Set(up.map((it) => `${it.version} ${it.commit}`)).size;
  const moves = movesOf(members);
  const moving = moves.filter((it) => it.moving_to.length > 0).length;
  const hasTls = up.some((it) => it.certificate_expires_unix_s !== undefined);
  return stats(
    stat({
      label: "Nodes that answer",
      value: count(up.length),
      unit: `of ${count(status.nodes.length)}`,
      tone: up.length === status.nodes.length ? "good" : "warn",
      note: hasTls ? "With TLS" : "Without TLS",
    }),
    stat({
      label: "Shards with a leader",
      value: count(led),
      unit: `of ${count(status.shards)}`,
      tone: led === status.shards ? "good" : "bad",
    }),
    stat({
      label: "Moves under way",
      value: members ? count(moving) : NONE,
      note:
        members && (moves.length > 0 ? `${count(moves.length - moving)} more to come` : "All replicas are in place"),
    }),
    stat({
      label: "Version",
      value: h("span", null, names(versions)),
      tone: builds > 1 ? "info" : undefined,
      note: builds > 1 && `${count(builds)} different builds`,
    }),
    stat({ label: "Feature level", value: count(levelsOf(status).level) }),
  );
}
