// The blocks of a page: its heading, cards and figures.

import { classes, h } from "../lib/dom.js";
import { NONE } from "../lib/format.js";
import { icon } from "./icon.js";

/** @import { Child } from "../lib/dom.js" */
/** @import { IconName } from "./icon.js" */
/** @import { Tone } from "./text.js" */

/** @param {{ title: Child, about?: Child, badge?: Child, actions?: Child, back?: { href: string, label: string } | undefined }} props */
export function pageHeader({ title, about, badge, actions, back }) {
  return h(
    "div",
    { class: "page-header" },
    h(
      "div",
      { class: "page-title" },
      back && h("a", { class: "back", href: back.href }, icon("left"), back.label),
      h("div", { class: "row" }, h("h1", null, title), badge),
      about && h("p", { class: "about" }, about),
    ),
    actions && h("div", { class: "row" }, actions),
  );
}

/**
 * A table or an empty state in a card reaches its edges. All else is padded.
 * @param {{ title?: Child, about?: Child, actions?: Child, footer?: Child, key?: string, class?: string }} props
 * @param {Child[]} content
 */
export function card({ title, about, actions, footer, key, class: extra }, ...content) {
  return h(
    "section",
    { class: classes("card", extra), key },
    (title ?? actions) &&
      h(
        "div",
        { class: "card-header" },
        title && h("div", { class: "card-title" }, h("h2", null, title), about && h("p", { class: "note" }, about)),
        actions && h("div", { class: "row" }, actions),
      ),
    h("div", { class: "card-body" }, content),
    footer && h("div", { class: "card-footer" }, footer),
  );
}

/** A row of figures. @param {Child[]} items */
export function stats(...items) {
  return h("dl", { class: "stats" }, items);
}

/** One of them. @param {{ label: string, value: Child, unit?: Child, note?: Child, tone?: Tone | undefined, icon?: IconName }} props */
export function stat({ label, value, unit, note, tone, icon: symbol }) {
  const sign = symbol ?? tone;
  return h(
    "div",
    { class: classes("stat", tone) },
    h("dt", null, label),
    h(
      "dd",
      { class: "stat-value" },
      sign && icon(sign),
      h("span", { class: value === NONE ? "muted" : undefined }, value),
      value !== NONE && unit && h("span", { class: "stat-unit" }, " ", unit),
    ),
    note && h("dd", { class: "note" }, note),
  );
}
