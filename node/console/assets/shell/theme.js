// Light or dark: as the system is, unless the user has chosen.

import { icon } from "../components/icon.js";
import { classes, h } from "../lib/dom.js";
import { recall, remember } from "../lib/storage.js";

const KEY = "weir.theme";
const THEMES = /** @type {const} */ ([
  { value: "", label: "System theme", symbol: "monitor" },
  { value: "light", label: "Light theme", symbol: "sun" },
  { value: "dark", label: "Dark theme", symbol: "moon" },
]);
const { dataset } = document.documentElement;
dataset["theme"] = recall("localStorage", KEY);

export function themeSwitch() {
  const buttons = THEMES.map(({ value, label, symbol }) => {
    const isChosen = dataset["theme"] === value;
    const onclick = () => remember("localStorage", KEY, (dataset["theme"] = value));
    const props = { type: "button", class: classes(isChosen && "chosen"), title: label, onclick };
    return h("button", { ...props, "aria-label": label, "aria-pressed": isChosen }, icon(symbol));
  });
  return h("div", { class: "segments theme", role: "group", "aria-label": "Theme" }, buttons);
}
