// Says how old the figures of a page are, and why.

import { notice } from "../components/notice.js";
import { component, h, redraw } from "../lib/dom.js";
import { clock, duration, list, sentence, zone } from "../lib/format.js";

/** @import { Poll } from "../lib/poll.js" */

const TITLES = new Map([
  ["NO_QUORUM", "The cluster has no quorum"],
  ["UNREACHABLE", "This node does not answer"],
  ["TIMEOUT", "This node does not answer"],
  ["STOPPING", "This node is stopping"],
  ["OVERLOADED", "This node is overloaded"],
]);

/** Counts the seconds by itself, since no answer comes to redraw it. */
const age = component((signal) => {
  const timer = setInterval(redraw, 1000);
  signal.addEventListener("abort", () => clearInterval(timer));
  return (/** @type {{ at: number }} */ { at }) => {
    const old = duration(Math.max(Math.round((Date.now() - at) / 1000), 1) * 1e6);
    const when = `${clock(at / 1000, { seconds: true })} ${zone(at / 1000)}`;
    // A screen reader would otherwise read it out every second.
    return h("span", { "aria-live": "off" }, `The figures shown are ${old} old, from ${when}. `);
  };
});

/** @param {Poll<unknown>[]} polls */
function outage(polls) {
  const failing = polls.filter((it) => it.error?.isOutage);
  const error = failing.find((it) => it.error?.reason === "NO_QUORUM")?.error ?? failing[0]?.error;
  if (!error) return undefined;
  const at = Math.min(...failing.map((it) => it.at || Infinity));
  const title = TITLES.get(error.reason);
  return notice(
    { tone: "warn", title: title ?? "The cluster does not answer" },
    !title && `${sentence(error.message)} `,
    at < Infinity && age({ at }),
    "The page keeps trying and will recover by itself.",
  );
}

/** @param {Poll<unknown>[]} polls */
function lateness(polls) {
  const at = Math.min(...polls.filter((it) => it.isLate).map((it) => it.at));
  return at < Infinity ? notice({ tone: "warn", title: "Waiting for this node" }, age({ at })) : undefined;
}

/** @param {Poll<unknown>[]} polls */
function missingShards(polls) {
  const shards = [...new Set(polls.flatMap((it) => it.coverage?.missing_shards ?? []))];
  if (shards.length === 0) return undefined;
  const which =
    shards.length > 8
      ? `${shards.length} shards have`
      : shards.length > 1
        ? `Shards ${list(shards)} have`
        : `Shard ${list(shards)} has`;
  return notice(
    { tone: "warn", title: `${which} no quorum` },
    `The lists and totals on this page leave out ${shards.length > 1 ? "their" : "its"} targets until a leader answers.`,
  );
}

/** The banner above a page. It is empty while all is well. @param {Poll<unknown>[]} polls */
export function banner(polls) {
  return h(
    "div",
    { class: "banner", role: "status", "aria-label": "Connection" },
    outage(polls) ?? lateness(polls) ?? missingShards(polls),
  );
}

/** A small sign that the page refreshes itself. @param {Poll<unknown>[]} polls */
export function pulse(polls) {
  if (!polls.some((it) => it.isLive)) return undefined;
  const isStale = polls.some((it) => it.isLate || it.error?.isOutage);
  return h("span", { class: isStale ? "pulse stale" : "pulse" }, isStale ? "Reconnecting" : "Live");
}
