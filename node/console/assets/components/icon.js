// Line icons on a grid of 16 by 16. They only accompany words, so screen readers skip them.

import { h } from "../lib/dom.js";

const CIRCLE = "M8 1.75a6.25 6.25 0 1 0 0 12.5a6.25 6.25 0 1 0 0-12.5";
const PATHS = {
  overview: "M2.25 2.25h4.5v6h-4.5zM9.25 2.25h4.5v3h-4.5zM9.25 7.75h4.5v6h-4.5zM2.25 10.75h4.5v3h-4.5z",
  target: `${CIRCLE}M8 5.5a2.5 2.5 0 1 0 0 5a2.5 2.5 0 1 0 0-5`,
  tenant: "M8 2.25a2.75 2.75 0 1 0 0 5.5a2.75 2.75 0 1 0 0-5.5M2.75 13.75c.5-2.4 2.4-3.5 5.25-3.5s4.75 1.1 5.25 3.5",
  spend:
    "M8 1.5v13M11.25 4.75C10.8 3.7 9.7 3.25 8 3.25c-1.9 0-3 .9-3 2.2 0 3.3 6.25 1.5 6.25 5 0 1.4-1.25 2.3-3.25 2.3-1.8 0-3-.6-3.5-1.75",
  explain: `${CIRCLE}M6.1 6.3a1.95 1.95 0 1 1 2.9 1.7c-.6.35-1 .6-1 1.2M8 11.4v.1`,
  policy:
    "M2 4.5h6M11.5 4.5H14M2 11.5h2.5M8 11.5h6M9.75 2.75a1.75 1.75 0 1 0 0 3.5a1.75 1.75 0 1 0 0-3.5M6.25 9.75a1.75 1.75 0 1 0 0 3.5a1.75 1.75 0 1 0 0-3.5",
  cluster: "M2.25 2.75h11.5v4.25H2.25zM2.25 9h11.5v4.25H2.25zM4.75 4.9h.1M4.75 11.1h.1",
  gateways: "M9.5 2.25h4.25v11.5H9.5M2 8h8M7.25 5.25L10 8l-2.75 2.75",
  ledger: "M3.25 1.75h9.5v12.5h-9.5zM5.75 5h4.5M5.75 8h4.5M5.75 11h2.5",
  keys: "M5.25 7.75a3 3 0 1 0 0 6a3 3 0 1 0 0-6M7.4 8.6l6.1-6.1M11.5 4.5l2 2M9.5 6.5L11 8",
  good: `${CIRCLE}M5.4 8.2l1.8 1.8 3.4-3.8`,
  info: `${CIRCLE}M8 7.5v3.5M8 5v.1`,
  warn: "M8 2.2l6.3 11H1.7zM8 6.6v3M8 11.4v.1",
  bad: `${CIRCLE}M5.9 5.9l4.2 4.2M10.1 5.9l-4.2 4.2`,
  neutral: "M8 4a4 4 0 1 0 0 8a4 4 0 1 0 0-8",
  pause: `${CIRCLE}M6.5 5.75v4.5M9.5 5.75v4.5`,
  play: "M4.75 3l8 5-8 5z",
  cap: "M3 2.75h10M8 13.5V6M4.75 9L8 5.75 11.25 9",
  activity: "M1.75 8h2.75l2-4.75 3 9.5 2-4.75h2.75",
  clock: `${CIRCLE}M8 4.75V8l2.25 1.5`,
  check: "M3 8.5l3.25 3.25L13 4.5",
  close: "M4 4l8 8M12 4l-8 8",
  plus: "M8 3v10M3 8h10",
  search: "M7 2.25a4.75 4.75 0 1 0 0 9.5a4.75 4.75 0 1 0 0-9.5M10.5 10.5l3.25 3.25",
  download: "M8 2.25v8M4.75 7.25L8 10.5l3.25-3.25M2.75 13.5h10.5",
  undo: "M5.5 2.75l-3 3 3 3M2.75 5.75h7a3.75 3.75 0 0 1 0 7.5H6",
  left: "M10 3.5L5.5 8l4.5 4.5",
  right: "M6 3.5L10.5 8 6 12.5",
  down: "M8 3v10M4.5 9.5L8 13l3.5-3.5",
  up: "M8 13V3M4.5 6.5L8 3l3.5 3.5",
  table: "M2.25 3h11.5v10H2.25zM2.25 6.5h11.5M6.25 6.5V13",
  lock: "M3.5 7.25h9v6.5h-9zM5.25 7.25V5a2.75 2.75 0 0 1 5.5 0v2.25",
  unlocked: "M3.5 7.25h9v6.5h-9zM5.25 7.25V5a2.75 2.75 0 0 1 5.3-1",
  leave: "M6.25 2.75h-3.5v10.5h3.5M6.5 8h7M10.75 5l3 3-3 3",
  monitor: "M2 3h12v8H2zM5.5 13.5h5",
  sun: "M8 5.5a2.5 2.5 0 1 0 0 5a2.5 2.5 0 1 0 0-5M8 1.5v1.25M8 13.25v1.25M1.5 8h1.25M13.25 8h1.25M3.4 3.4l.9.9M11.7 11.7l.9.9M3.4 12.6l.9-.9M11.7 4.3l.9-.9",
  moon: "M13.5 9.5A5.75 5.75 0 1 1 6.5 2.5a4.95 4.95 0 0 0 7 7z",
};

/** @typedef {keyof typeof PATHS} IconName */

/** @param {IconName} name */
export function icon(name) {
  return h("svg", { class: "icon", viewBox: "0 0 16 16", "aria-hidden": true }, h("path", { d: PATHS[name] }));
}
