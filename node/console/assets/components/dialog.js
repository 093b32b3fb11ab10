// Asks before a change.

import { component, h } from "../lib/dom.js";
import { asApiError } from "../lib/api.js";
import { button, uniqueId } from "./controls.js";
import { failure } from "./notice.js";

/** @import { ApiError } from "../lib/api.js" */
/** @import { Child } from "../lib/dom.js" */

/**
 * @typedef {object} DialogProps
 * @property {Child} title
 * @property {Child} text
 * @property {string} action The word on the button, such as "Apply".
 * @property {boolean} [danger]
 * @property {() => Promise<unknown>} onconfirm Makes the change. If that fails, the dialog stays and shows why.
 * @property {() => unknown} onclose After the change or a cancel. The view then has to leave the dialog out.
 */

/** Open for as long as the view contains it. */
export const confirmDialog = component(() => {
  const id = uniqueId();
  let isBusy = false;
  /** @type {ApiError | undefined} */
  let error;
  /** @type {HTMLDialogElement | undefined} */
  let dialog;
  /** @param {HTMLDialogElement} element */
  const open = (element) => {
    dialog = element;
    queueMicrotask(() => element.isConnected && element.showModal());
  };
  return (/** @type {DialogProps} */ { title, text, action, danger, onconfirm, onclose }) => {
    const confirm = async () => {
      [isBusy, error] = [true, undefined];
      try {
        await onconfirm();
        dialog?.close();
      } catch (thrown) {
        error = asApiError(thrown);
      }
      isBusy = false;
    };
    return h(
      "dialog",
      {
        "aria-labelledby": id,
        ref: open,
        oncancel: (event) => isBusy && event.preventDefault(),
        // A browser closes it on a second Escape all the same, and then nobody would learn how the change ends.
        onclose: () => (isBusy ? dialog?.showModal() : onclose()),
      },
      h("h2", { id }, title),
      h("div", { class: "stack" }, h("div", null, text), error && failure(error)),
      h(
        "div",
        { class: "row end" },
        button({ disabled: isBusy, onclick: () => dialog?.close() }, "Cancel"),
        button({ kind: danger ? "danger" : "primary", busy: isBusy, onclick: confirm }, action),
      ),
    );
  };
});
