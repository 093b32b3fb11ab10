// What the page says when the text and the cluster have gone different ways. Every way out keeps the text.

import { button } from "../../components/controls.js";
import { loaded, notice } from "../../components/notice.js";
import { name } from "../../components/text.js";
import { h } from "../../lib/dom.js";
import { plural } from "../../lib/format.js";
import { linesView } from "./changes.js";

/** @import { Poll } from "../../lib/poll.js" */
/** @import { Line } from "./diff.js" */
/** @import { Draft, Source } from "./draft.js" */

/**
 * @param {Draft} draft @param {Source} inForce @param {string} author Of the version in force; empty if not known.
 * @param {Poll<(Line | null)[]>} theirs What has changed since the draft's version.
 */
export function conflictNotice(draft, inForce, author, theirs) {
  const keep = button({ onclick: () => draft.rebase(inForce) }, "Keep my text");
  if (inForce.version === 0) {
    const title = "This target was deleted while you were editing";
    return notice(
      { tone: "warn", title, role: "alert", action: keep },
      "If you keep your text, applying it creates the target again.",
    );
  }
  const version = `version ${inForce.version}`;
  return notice(
    {
      tone: "warn",
      title: [author ? name(author) : "Somebody", ` has applied ${version} while you were editing`],
      role: "alert",
    },
    h(
      "div",
      { class: "conflict" },
      h(
        "p",
        null,
        `Your text began from version ${draft.base.version}, so applying it would undo what has changed since, unless you make these changes too:`,
      ),
      loaded(theirs, (it) => linesView(it, "What has changed since")),
      h(
        "div",
        { class: "row" },
        keep,
        button({ onclick: () => draft.setAside(inForce) }, `Load ${version} and set my text aside`),
      ),
    ),
  );
}

/** @param {Draft} draft */
export function draftNotices(draft) {
  const back = button({ icon: "undo", onclick: () => draft.bringBack() }, "Bring it back");
  const forget = button({ kind: "quiet", onclick: () => draft.aside.shift() }, "Forget it");
  return [
    draft.isRestored && draft.isChanged && notice({ tone: "info" }, "This is the text that you had not applied yet."),
    draft.aside.length > 0 &&
      notice(
        { tone: "info", role: "status", action: h("div", { class: "row" }, back, forget) },
        "Your earlier text is set aside until you leave this page.",
        draft.aside.length > 1 && ` Behind it: ${plural(draft.aside.length - 1, "more text")}.`,
      ),
  ];
}
