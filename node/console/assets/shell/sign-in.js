// What is shown before the node has said who the user is. The link stays as it is, so that signing in leads there.

import { button, field } from "../components/controls.js";
import { notice } from "../components/notice.js";
import { component, h } from "../lib/dom.js";
import { sentence } from "../lib/format.js";
import { session } from "../lib/session.js";

/** @import { Child } from "../lib/dom.js" */

/** @param {string} title @param {Child[]} content */
function panel(title, ...content) {
  const logo = h("img", { src: "console/logo.svg", alt: "", width: 40, height: 40 });
  return h("main", { class: "gate" }, h("div", { class: "gate-panel" }, logo, h("h1", null, title), content));
}

export function starting() {
  if (!session.error) return undefined;
  return panel(
    "Waiting for the cluster",
    notice({ tone: "warn" }, sentence(session.error.message), " The page keeps trying and will recover by itself."),
  );
}

export const signIn = component(() => {
  let token = "";
  let isBusy = false;
  /** @param {Event} event */
  const onsubmit = async (event) => {
    event.preventDefault();
    if (isBusy) return;
    isBusy = true;
    await session.signIn(token.trim());
    isBusy = false;
  };
  return () => {
    const { error } = session;
    const input = h("input", {
      type: "password",
      autocomplete: "off",
      required: true,
      ref: (element) => queueMicrotask(() => element.focus()),
      oninput: (event) => (token = event.currentTarget.value),
    });
    const problem =
      error?.status === 401
        ? "The cluster does not know this token. It may have been revoked."
        : error && sentence(error.message);
    return panel(
      "Sign in to Weir",
      h(
        "form",
        { class: "stack", onsubmit },
        field(
          { label: "Token", error: problem, hint: "It is kept in this tab until you close it or sign out." },
          input,
        ),
        button({ kind: "primary", type: "submit", busy: isBusy }, "Sign in"),
      ),
      h(
        "p",
        { class: "note" },
        "A cluster admin makes a token with ",
        h("code", null, "weir ctl access token NAME"),
        ".",
      ),
    );
  };
});
