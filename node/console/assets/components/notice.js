// What stands in the place of content, or above it: notices, errors, empty states.

import { h } from "../lib/dom.js";
import { sentence } from "../lib/format.js";
import { icon } from "./icon.js";

/** @import { ApiError } from "../lib/api.js" */
/** @import { Child } from "../lib/dom.js" */
/** @import { Poll } from "../lib/poll.js" */
/** @import { IconName } from "./icon.js" */
/** @import { Tone } from "./text.js" */

/**
 * With the role "status" or "alert", a screen reader reads it out when it appears.
 * @param {{ tone: Tone, title?: Child, icon?: IconName, action?: Child, role?: "status" | "alert" }} props @param {Child[]} text
 */
export function notice({ tone, title, icon: symbol, action, role }, ...text) {
  return h(
    "div",
    { class: `notice ${tone}`, role },
    icon(symbol ?? tone),
    h("div", { class: "notice-text" }, title && h("strong", null, title), h("div", null, text)),
    action,
  );
}

/** A request that has failed, with the fields at fault. @param {ApiError} error @param {string} [title] */
export function failure(error, title) {
  const others = error.errors.filter((it) => !error.message.includes(it.detail));
  return notice(
    { tone: "bad", title, role: "alert" },
    sentence(error.message),
    others.length > 0 &&
      h(
        "ul",
        null,
        others.map((it) => h("li", null, it.field && [h("code", null, it.field), ": "], it.detail)),
      ),
  );
}

/** Says why there is nothing, and what to do. @param {{ title: Child, icon?: IconName, action?: Child, level?: "h1" }} props @param {Child[]} text */
export function empty({ title, icon: symbol = "search", action, level }, ...text) {
  return h(
    "div",
    { class: "empty" },
    h("span", { class: "empty-icon" }, icon(symbol)),
    h(level ?? "p", { class: "empty-title" }, title),
    h("div", { class: "empty-text" }, text),
    action,
  );
}

export function loading() {
  return h(
    "div",
    { class: "loading", role: "status" },
    h("span", { class: "hidden" }, "Loading"),
    h("i"),
    h("i"),
    h("i"),
  );
}

/**
 * The view of a poll's answer, or else its error or a placeholder.
 * @template T
 * @param {Poll<T>} poll @param {(data: T) => Child} view
 * @returns {Child}
 */
export function loaded(poll, view) {
  if (poll.data !== undefined) return view(poll.data);
  if (!poll.error) return loading();
  if (!poll.error.isOutage) return failure(poll.error);
  return empty({ title: "No figures yet", icon: "clock" }, "They will appear when the cluster answers.");
}
