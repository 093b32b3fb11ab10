// A plain text area, so that typing, undo, input methods and the Tab key work as everywhere. Behind its transparent letters the
// lines in view are drawn again, with numbers, colours and mistakes, so a file's length hardly matters.

import { classes, component, h, redraw } from "../../lib/dom.js";

/** @import { Mistake } from "./check.js" */
/** @typedef {{ text: string, mistakes: Mistake[], oninput: ((text: string) => void) | undefined }} EditorProps Without `oninput` it is read-only. */

const ID = "policy-text";
/** As in the style sheet. */
const LINE_PX = 20;
/** More than the highest editor shows. */
const LINES_DRAWN = 64;
/** A longer line gets no colours, which would take thousands of elements. */
const COLOURED_MAX = 1000;
const TOKENS =
  /(#.*)|("(?:[^"\\]|\\.)*"?|'[^']*'?)|(^\s*\[\[?[\w.]+\]\]?)|(\b(?:\d[\d_.]*|true|false)\b(?![\w-]*\s*=))/g;
const KINDS = ["comment", "string", "heading", "number"];

/** @param {string} line */
function coloured(line) {
  if (line.length > COLOURED_MAX) return line;
  const parts = [];
  let end = 0;
  for (const match of line.matchAll(TOKENS)) {
    parts.push(
      line.slice(end, match.index),
      h("span", { class: KINDS.find((_, index) => match[index + 1]) }, match[0]),
    );
    end = match.index + match[0].length;
  }
  return [parts, line.slice(end)];
}

/** Puts the caret at a mistake. Its column counts characters, of which some take two places in a string. @param {Mistake} mistake */
export function goTo({ line = 1, column = 1 }) {
  const area = document.getElementById(ID);
  if (!(area instanceof HTMLTextAreaElement)) return;
  const lines = area.value.split("\n", line);
  const last = Array.from(lines.pop() ?? "").slice(0, column - 1);
  const at = [...lines, last.join("")].join("\n").length;
  area.setSelectionRange(at, at);
  area.focus();
  area.scrollTop = (line - 1) * LINE_PX - area.clientHeight / 3;
}

export const editor = component(() => {
  let [top, left] = [0, 0];
  let split = { text: "", lines: [""] };
  return (/** @type {EditorProps} */ { text, mistakes, oninput }) => {
    if (split.text !== text) split = { text, lines: text.split("\n") };
    const first = Math.max(Math.floor(top / LINE_PX) - 1, 0);
    const rows = split.lines.slice(first, first + LINES_DRAWN).map((line, index) => {
      const number = first + index + 1;
      const mistake = mistakes.find((it) => Math.min(it.line ?? 0, split.lines.length) === number);
      const remark = mistake && h("span", { class: "remark" }, mistake.text.replace(/\s+/g, " "));
      return h(
        "div",
        { key: number, class: classes("code-line", mistake && "wrong") },
        h("span", { class: "code-number" }, number),
        h(
          "span",
          { class: "code-text" },
          h("span", { style: { "margin-left": `${-left}px` } }, coloured(line), remark),
        ),
      );
    });
    const area = h("textarea", {
      id: ID,
      value: text,
      readonly: !oninput,
      wrap: "off",
      spellcheck: "false",
      autocomplete: "off",
      autocapitalize: "off",
      "aria-label": "Policy file",
      "aria-invalid": mistakes.length > 0 || undefined,
      oninput: (event) => oninput?.(event.currentTarget.value),
      onscroll: ({ currentTarget }) => {
        [top, left] = [currentTarget.scrollTop, currentTarget.scrollLeft];
        redraw();
      },
    });
    return h(
      "div",
      { class: "editor", style: { "--digits": String(Math.max(String(split.lines.length).length, 2)) } },
      h(
        "div",
        { class: "code", "aria-hidden": true },
        h("div", { style: { "margin-top": `${first * LINE_PX - top}px` } }, rows),
      ),
      area,
    );
  };
});
