// The versions that a target remembers: who put them, what each changed, and the way back to one.

import { card } from "../../components/card.js";
import { button } from "../../components/controls.js";
import { failure, loaded } from "../../components/notice.js";
import { badge, name } from "../../components/text.js";
import { ApiError, asApiError, get } from "../../lib/api.js";
import { h } from "../../lib/dom.js";
import { dateTime } from "../../lib/format.js";
import { session } from "../../lib/session.js";
import { hasEffect, linesView } from "./changes.js";
import { check, readVersion } from "./check.js";
import { diff, nearChanges } from "./diff.js";
import { applyDialog } from "./review.js";

/** @import { AppliedPolicy, PolicyVersion } from "../../../types/api.js" */
/** @import { Page } from "../../lib/page.js" */
/** @import { Checked } from "./check.js" */

/**
 * Compares two versions. Without the first, all of the second is new.
 * @param {Page} page @param {string} target @param {() => [number | undefined, number] | null} pair
 */
export function comparison(page, target, pair) {
  return page.poll({
    key: () => pair() && JSON.stringify(pair()),
    read: async (signal) => {
      const [before, after] = pair() ?? [];
      /** @param {number | undefined} version */
      const text = async (version) => (version ? (await readVersion(target, version, signal)).text : "");
      return nearChanges(diff(await text(before), await text(after)));
    },
  });
}

/** @param {Page} page @param {string} target @param {(plans: AppliedPolicy[]) => unknown} onapplied @param {() => unknown} onconflict */
function rollback(page, target, onapplied, onconflict) {
  /** @type {{ version: number, checked?: Checked, error?: ApiError } | undefined} */
  let state;
  /** @param {number} version */
  const begin = async (version) => {
    const own = (state = /** @type {NonNullable<typeof state>} */ ({ version }));
    try {
      const checked = await check((await readVersion(target, version, page.signal)).text, page.signal);
      const same = !checked.plans.some(hasEffect) && "It is the same as the version in force.";
      const fault = checked.mistakes[0]?.text ?? same;
      if (fault) throw new ApiError(409, { detail: fault });
      own.checked = checked;
    } catch (error) {
      own.error = asApiError(error);
    }
  };
  return {
    button: (/** @type {number} */ version) => {
      const busy = state?.version === version && !state.checked && !state.error;
      return button(
        { kind: "quiet", icon: "undo", label: `Roll back to version ${version}`, busy, onclick: () => begin(version) },
        "Roll back",
      );
    },
    view: () => {
      if (!state) return undefined;
      const { version, checked, error } = state;
      if (error) return failure(error, `Version ${version} cannot be restored`);
      const onclose = () => (state = undefined);
      return (
        checked &&
        applyDialog({
          title: `Roll back to version ${version}?`,
          action: "Roll back",
          checked,
          target,
          onapplied,
          onconflict,
          onclose,
        })
      );
    },
  };
}

/** @param {PolicyVersion} it @param {boolean} isInForce @param {number} at When its age was read, in ms. */
function heading({ version, put_by, age_us }, isInForce, at) {
  return h(
    "div",
    { class: "version-title" },
    h(
      "div",
      { class: "row" },
      h("strong", null, `Version ${version}`),
      isInForce && badge({ tone: "good" }, "In force"),
    ),
    h("div", { class: "note" }, put_by && [name(put_by), " · "], dateTime(at / 1e3 - age_us / 1e6)),
  );
}

/**
 * @param {Page} page @param {string} target @param {() => number} inForce
 * @param {(plans: AppliedPolicy[]) => unknown} onapplied @param {() => unknown} onconflict
 */
export function versions(page, target, inForce, onapplied, onconflict) {
  const poll = page.poll({
    key: () => (inForce() > 0 ? String(inForce()) : null),
    read: async (signal) => (await get("v1/target/versions", { target, brief: true }, signal)).versions,
  });
  const chosen = () => page.number("version");
  const previous = () => poll.data?.find((it) => it.version < chosen())?.version;
  const isKnown = () => poll.data?.some((it) => it.version === chosen());
  const compared = comparison(page, target, () => (isKnown() ? [previous(), chosen()] : null));
  const back = rollback(page, target, onapplied, onconflict);
  const changes = () => [
    h(
      "p",
      { class: "note" },
      previous()
        ? `Compared with version ${previous() ?? 0}:`
        : "No earlier version is remembered, so this is all of it:",
    ),
    compared.isLoading
      ? h("p", { class: "note" }, "Loading…")
      : loaded(compared, (it) => linesView(it, `Changes of version ${chosen()}`)),
  ];
  /** @param {PolicyVersion} it */
  const item = (it) => {
    const { version } = it;
    const isOpen = version === chosen();
    const onclick = () => page.set({ version: isOpen ? "" : version }, { replace: true });
    const toggle = {
      type: "button",
      class: "button quiet",
      "aria-expanded": isOpen,
      "aria-label": `Changes of version ${version}`,
      onclick,
    };
    return h(
      "li",
      { key: version },
      h(
        "div",
        { class: "row apart" },
        heading(it, version === inForce(), poll.at),
        h(
          "div",
          { class: "row" },
          version !== inForce() && session.can("policy-admin") && back.button(version),
          h("button", toggle, "Changes"),
        ),
      ),
      isOpen && changes(),
    );
  };
  const view = () =>
    card(
      { title: "Versions", about: "The one in force and up to 15 before it. A rollback makes a new one." },
      back.view(),
      chosen() > 0 &&
        isKnown() === false &&
        h("p", { class: "muted" }, `The link names version ${chosen()}, which the target does not remember.`),
      loaded(poll, (all) => h("ul", { class: "versions" }, all.map(item))),
    );
  return { poll, view };
}
