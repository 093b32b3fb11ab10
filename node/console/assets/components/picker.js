// A text field that suggests the names of targets. The node searches, so their number does not matter.

import { get } from "../lib/api.js";
import { classes, component, drawn, h, redraw } from "../lib/dom.js";
import { count } from "../lib/format.js";
import { session } from "../lib/session.js";
import { uniqueId } from "./controls.js";
import { icon } from "./icon.js";
import { name } from "./text.js";

const SUGGESTIONS = 8;
const TYPING_PAUSE_MS = 120;

/** @typedef {{ names: string[], matching: number }} Found */
/**
 * @typedef {object} PickerProps
 * @property {string} value
 * @property {(name: string) => unknown} onchange After a choice, Enter, or leaving the field. The name may be unknown or empty.
 * @property {string} [label] Needed outside a field.
 * @property {string} [placeholder]
 * @property {(text: string, signal: AbortSignal) => Promise<Found>} [find] Suggests other names than those of targets.
 */

/** @param {string} search @param {AbortSignal} signal @returns {Promise<Found>} */
async function findTargets(search, signal) {
  if (session.can("observer")) {
    const found = await get("v1/overview", { search, order: "OVERVIEW_ORDER_NAME", page_size: SUGGESTIONS }, signal);
    return { names: found.targets.map((it) => it.name), matching: found.matching };
  }
  if (!session.boundTenant) return { names: [], matching: 0 };
  const found = await get("v1/tenant", { tenant: session.boundTenant, search, page_size: SUGGESTIONS }, signal);
  return { names: found.targets.map((it) => it.target), matching: found.matching };
}

class Suggestions {
  /** Unset while the list is closed. @type {Found | undefined} */
  found;
  /** The one that the arrow keys have reached, or -1. */
  index = -1;
  #request = new AbortController();

  /** @param {NonNullable<PickerProps["find"]>} find @param {string} text */
  search(find, text) {
    this.#request.abort();
    const { signal } = (this.#request = new AbortController());
    this.index = -1;
    const ask = async () => {
      // Without suggestions the name can still be typed, and the page tells of an outage.
      const found = await find(text, signal).catch(() => undefined);
      if (signal.aborted) return;
      this.found = found;
      redraw();
    };
    setTimeout(() => signal.aborted || void ask(), TYPING_PAUSE_MS);
  }

  /** @param {number} by */
  move(by) {
    const length = this.found?.names.length ?? 0;
    if (length > 0) this.index = (Math.max(this.index, by < 0 ? 0 : -1) + by + length) % length;
  }

  close() {
    this.#request.abort();
    [this.found, this.index] = [undefined, -1];
  }
}

/** @param {string} id @param {Suggestions} suggestions @param {(name: string) => unknown} choose */
function popup(id, { found, index }, choose) {
  const options = (found?.names ?? []).map((it, at) =>
    h(
      "li",
      {
        key: it,
        id: `${id}-${at}`,
        role: "option",
        class: classes(at === index && "chosen"),
        "aria-selected": at === index,
        onclick: () => choose(it),
      },
      name(it),
    ),
  );
  const more = (found?.matching ?? 0) - options.length;
  return h(
    "div",
    // A click must not take the focus from the field, which would close the list.
    { class: "picker-popup", hidden: options.length === 0, onmousedown: (event) => event.preventDefault() },
    h("ul", { id, role: "listbox", "aria-label": "Suggestions" }, options),
    more > 0 && h("p", { class: "note" }, `${count(more)} more. Type to narrow them down.`),
  );
}

export const targetPicker = component((signal) => {
  const id = uniqueId();
  const suggestions = new Suggestions();
  /** @type {string | undefined} */
  let typed;
  signal.addEventListener("abort", () => suggestions.close());
  return (
    /** @type {PickerProps} */ { value, onchange, label, placeholder = "Search targets", find = findTargets, ...rest },
  ) => {
    /** @param {string} text */
    const choose = async (text) => {
      suggestions.close();
      typed = undefined;
      if (text !== value) await onchange(text);
      await drawn();
    };
    /** @param {KeyboardEvent} event */
    const onkeydown = (event) => {
      const reached = suggestions.found?.names[suggestions.index];
      if (event.key === "ArrowDown" || event.key === "ArrowUp") {
        event.preventDefault();
        if (suggestions.found) suggestions.move(event.key === "ArrowDown" ? 1 : -1);
        else suggestions.search(find, typed ?? "");
      } else if (event.key === "Enter") {
        if (reached !== undefined) event.preventDefault();
        void choose(reached ?? typed ?? value);
      } else if (event.key === "Escape") {
        suggestions.close();
      }
    };
    const input = h("input", {
      ...rest,
      role: "combobox",
      value: typed ?? value,
      placeholder,
      maxlength: 128,
      autocomplete: "off",
      autocapitalize: "off",
      spellcheck: "false",
      "aria-label": label,
      "aria-autocomplete": "list",
      "aria-controls": id,
      "aria-expanded": Boolean(suggestions.found?.names.length),
      "aria-activedescendant": suggestions.index >= 0 ? `${id}-${suggestions.index}` : undefined,
      onclick: () => suggestions.search(find, typed ?? ""),
      oninput: (event) => suggestions.search(find, (typed = event.currentTarget.value)),
      // Going to another window is no choice.
      onblur: () => document.hasFocus() && choose(typed ?? value),
      onkeydown,
    });
    return h("div", { class: "search picker" }, icon("search"), input, popup(id, suggestions, choose));
  };
});
