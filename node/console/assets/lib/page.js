// What a page gets from the router: its link, its polls and its lifetime.

import { get } from "./api.js";
import { redraw } from "./dom.js";
import { link, parseLink } from "./link.js";
import { Poll } from "./poll.js";

/** @import { Fields, Reads } from "../../types/routes.js" */
/** @import { PageName, Params } from "./link.js" */

export class Page {
  /** @type {Poll<unknown>[]} */
  polls = [];
  /** If set and true, the user is asked before leaving. @type {(() => boolean) | undefined} */
  hasUnsavedChanges;
  /** Parameters whose values were not understood. The layout says so. @type {Set<string>} */
  misread = new Set();
  /** The parameters of the link. */
  params = parseLink(location.hash).params;

  /** @param {PageName} name @param {AbortSignal} signal Ends when the user leaves the page. */
  constructor(name, signal) {
    this.name = name;
    this.signal = signal;
  }

  /** A parameter of the link; empty if it is absent. @param {string} name */
  param(name) {
    return this.params.get(name) ?? "";
  }

  /**
   * A parameter with few values.
   * @template {string} T
   * @param {string} name @param {readonly T[]} values @param {T} usual
   */
  choice(name, values, usual) {
    const value = values.find((it) => it === this.param(name));
    if (value === undefined && this.param(name)) this.misread.add(name);
    return value ?? usual;
  }

  /** A parameter that is a whole number, such as an offset; 0 if it is absent. @param {string} name */
  number(name) {
    if (/^\d{0,15}$/.test(this.param(name))) return Number(this.param(name));
    this.misread.add(name);
    return 0;
  }

  /** The present link with other parameters. An empty one is removed. @param {Params} changes */
  link(changes) {
    return link(this.name, { ...Object.fromEntries(this.params), ...changes });
  }

  /** Goes to that link. With `replace`, as while typing, Back skips the present one. @param {Params} changes */
  set(changes, { replace = false } = {}) {
    const next = this.link(changes);
    if (this.signal.aborted || next === location.hash) return;
    history[replace ? "replaceState" : "pushState"](null, "", next);
    this.params = parseLink(next).params;
    redraw();
  }

  /**
   * Reads a route, again whenever its query changes, and every so often. While the query is null, nothing is read.
   * @template {keyof Reads} R
   * @param {R} route @param {() => Fields<Reads[R][0]> | null} query
   * @param {() => string} [subject] See `Source`.
   */
  read(route, query, everyMs = Infinity, subject) {
    return this.poll({
      read: (signal) => get(route, query() ?? {}, signal),
      key: () => (query() === null ? null : JSON.stringify(query())),
      subject,
      everyMs,
    });
  }

  /**
   * The same for several requests, or for a query that depends on the time. `key` says what is asked for.
   * @template T
   * @param {{ read: (signal: AbortSignal) => Promise<T>, key?: () => string | null,
   *   subject?: (() => string) | undefined, everyMs?: number | (() => number) }} source
   */
  poll({ read, key = () => "", subject = () => "", everyMs = Infinity }) {
    const pace = typeof everyMs === "number" ? () => everyMs : everyMs;
    const poll = new Poll({ read, key, subject, everyMs: pace }, this.signal);
    this.polls.push(poll);
    return poll;
  }
}
