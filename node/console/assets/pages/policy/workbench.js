// The page of one policy, and that of a new target.

import { card, pageHeader } from "../../components/card.js";
import { button } from "../../components/controls.js";
import { empty, loaded, notice } from "../../components/notice.js";
import { badge, name, names } from "../../components/text.js";
import { h } from "../../lib/dom.js";
import { plural } from "../../lib/format.js";
import { link } from "../../lib/link.js";
import { session } from "../../lib/session.js";
import { checks, readHead, readVersion } from "./check.js";
import { conflictNotice, draftNotices } from "./conflict.js";
import { Draft } from "./draft.js";
import { editor } from "./editor.js";
import { applyDialog, mistakesView, reviewCard, validOf } from "./review.js";
import { comparison, versions } from "./versions.js";
import { whatIf } from "./what-if.js";

/** @import { AppliedPolicy } from "../../../types/api.js" */
/** @import { Child } from "../../lib/dom.js" */
/** @import { Page } from "../../lib/page.js" */
/** @import { Checked, Mistake } from "./check.js" */
/** @import { Source } from "./draft.js" */
/** @import { Template } from "./templates.js" */

const EVERY_MS = 5000;
/** An entry may take 150 bytes, and a page's first view is to stay below 500 kB. */
const ENTRIES_AT_ONCE = 1000;
const BACK = { href: link("policy"), label: "Policies" };

/** What was last applied. It outlives the step from a new target to that target's page. @type {AppliedPolicy[]} */
let applied = [];

/** @param {string} target */
function appliedNotice(target) {
  const changed = applied.filter((it) => it.changed);
  const own = changed.find((it) => it.target === target);
  if (changed.length === 0) return undefined;
  const others = changed.filter((it) => it !== own).map((it) => it.target);
  return notice(
    { tone: "good", role: "status" },
    own && `Applied as version ${own.version}. `,
    others.length > 0 && [own ? "Also applied: " : "Applied: ", names(others, 10), "."],
  );
}

/** @param {Draft} draft @param {Mistake[]} mistakes @param {Source} saved What discarding leads back to. */
function editorCard(draft, mistakes, saved) {
  const mayEdit = session.can("policy-admin");
  const discard = draft.isChanged && [
    badge({ tone: "info", icon: "policy" }, "Not applied"),
    button({ kind: "quiet", onclick: () => draft.setAside(saved) }, "Discard"),
  ];
  return card(
    {
      title: "Policy file",
      actions: [discard, !mayEdit && badge({ icon: "lock" }, "Read-only")],
      footer: mayEdit
        ? [
            "The cluster stores the settings and not this text, so comments and layout are not kept. ",
            h("code", null, "weir ctl policy-keys"),
            " lists all keys.",
          ]
        : "Changing a policy needs the role policy-admin.",
      class: "source",
    },
    editor({ text: draft.text, mistakes, oninput: mayEdit ? (text) => draft.edit(text) : undefined }),
    mistakesView(mistakes),
  );
}

/**
 * Checks, replays and applies a draft.
 * @param {Page} page @param {string} target Empty for a new one. @param {() => Draft | undefined} draft
 * @param {() => number} inForce @param {() => Promise<unknown>} refresh Reads the version in force again.
 */
function tools(page, target, draft, inForce, refresh) {
  const poll = checks(
    page,
    () => (session.can("policy-admin") && (draft()?.isChanged || target === "") ? draft() : undefined),
    inForce,
  );
  const replay = whatIf(page);
  /** @type {Checked | undefined} */
  let confirming;
  /** @param {AppliedPolicy[]} plans */
  const onapplied = async (plans) => {
    if (page.signal.aborted) return;
    const [own, made] = [draft(), plans.find((it) => it.target === target && it.changed)];
    // The applied text stays in view until the node's form of it has come.
    own?.reset(made ? { text: own.text, version: made.version } : own.base);
    replay.forget();
    applied = plans;
    const [first] = plans;
    if (first && !plans.some((it) => it.target === target)) location.assign(link("policy", { name: first.target }));
    else await refresh();
  };
  const onconflict = () => Promise.all([refresh(), poll.refresh()]);
  /** The node must refuse if the target has moved on since the text began, even if this page has not noticed yet. @param {Checked} checked */
  const onapply = (checked) => {
    const plans = checked.plans.map((it) =>
      it.target === target ? { ...it, version: draft()?.base.version ?? 0 } : it,
    );
    confirming = { ...checked, plans };
  };
  return {
    mistakes: () => poll.data?.mistakes ?? [],
    review: (/** @type {boolean} */ isInConflict) => [
      session.can("policy-admin") &&
        reviewCard({
          poll,
          done: !draft()?.isChanged && appliedNotice(target),
          target,
          isInConflict,
          whatIf: target && replay.button(validOf(poll)),
          onapply,
        }),
      confirming &&
        applyDialog({
          title: "Apply this policy?",
          action: "Apply",
          checked: confirming,
          target,
          onapplied,
          onconflict,
          onclose: () => (confirming = undefined),
        }),
    ],
    replay: () => replay.view(draft()?.text ?? "", target, inForce()),
  };
}

/** @param {Page} page @param {Template} template */
export function fresh(page, template) {
  const source = { text: template.text, version: 0 };
  const draft = new Draft(page, `template ${template.id}`, source);
  const { mistakes, review } = tools(
    page,
    "",
    () => draft,
    () => 0,
    () => Promise.resolve(),
  );
  return () => [
    pageHeader({ title: "New target", about: "Give it its name and its limits, and apply it.", back: BACK }),
    draftNotices(draft),
    h("div", { class: "sides" }, editorCard(draft, mistakes(), source), h("div", { class: "stack" }, review(false))),
  ];
}

/** Follows the policy in force, and keeps a draft of it. @param {Page} page @param {string} target */
function follow(page, target) {
  let isWanted = false;
  const head = page.poll({ read: (signal) => readHead(target, signal), everyMs: EVERY_MS });
  const inForce = () => head.data?.version ?? 0;
  const isWithheld = () => !isWanted && (head.data?.entries ?? 0) > ENTRIES_AT_ONCE;
  /** @type {Draft | undefined} */
  let draft;
  const text = page.poll({
    key: () => (head.data && !isWithheld() ? String(inForce()) : null),
    read: async (signal) => {
      const source = inForce() > 0 ? await readVersion(target, inForce(), signal) : { text: "", version: 0 };
      signal.throwIfAborted();
      isWanted = true;
      draft ??= new Draft(page, `target ${target}`, source);
      return source;
    },
  });
  /** @type {Source | undefined} */
  let followed;
  /** Text without changes follows each new version. */
  const current = () => {
    if (draft?.isChanged === false && text.data && text.data !== followed) draft.reset(text.data);
    if (draft?.base === text.data) followed = text.data;
    return draft;
  };
  return { head, text, inForce, isWithheld, draft: current, load: () => (isWanted = true) };
}

/** @param {Page} page */
export function existing(page) {
  const target = page.param("name");
  const { head, text, inForce, isWithheld, draft, load } = follow(page, target);
  const refresh = () => head.refresh();
  const { mistakes, review, replay } = tools(page, target, draft, inForce, refresh);
  /** @param {AppliedPolicy[]} plans */
  const onrolledback = (plans) => {
    if (!page.signal.aborted) applied = plans;
    return refresh();
  };
  const history = versions(page, target, inForce, onrolledback, refresh);
  const isInConflict = () => Boolean(draft()?.isChanged && head.data && draft()?.base.version !== inForce());
  const theirs = comparison(page, target, () =>
    isInConflict() && inForce() > 0 ? [draft()?.base.version, inForce()] : null,
  );
  // Only the page that a change leads to tells of it.
  const isOwn = () => applied.some((it) => it.target === target);
  if (!isOwn()) applied = [];
  page.signal.addEventListener("abort", () => isOwn() && (applied = []));
  /** @returns {Child} */
  const source = () => {
    const own = draft();
    if (own) return editorCard(own, mistakes(), text.data ?? own.base);
    if (!isWithheld())
      return card(
        {},
        loaded(text, () => undefined),
      );
    const action = button({ kind: "primary", onclick: load }, "Load the text");
    return card(
      {},
      empty(
        { title: "This policy is large", icon: "policy", action },
        `Its tables have ${plural(head.data?.entries ?? 0, "entry", "entries")} or more.`,
      ),
    );
  };
  const content = () => {
    const own = draft();
    if (head.data?.version === 0 && !own?.isChanged) return card({}, missing());
    return [
      own && draftNotices(own),
      own &&
        text.data &&
        isInConflict() &&
        conflictNotice(own, text.data, history.poll.data?.[0]?.put_by ?? "", theirs),
      h(
        "div",
        { class: "sides" },
        source(),
        h("div", { class: "stack" }, own && review(isInConflict()), inForce() > 0 && history.view()),
      ),
      replay(),
    ];
  };
  return () => [
    pageHeader({
      title: name(target),
      badge: inForce() > 0 && badge({}, `Version ${inForce()}`),
      back: BACK,
      actions: inForce() > 0 && h("a", { class: "button", href: link("target", { name: target }) }, "Open the target"),
    }),
    // Whatever the node answers, unsaved text stays in view.
    draft()?.isChanged ? content() : loaded(head, content),
  ];
}

function missing() {
  const action = h("a", { class: "button", href: BACK.href }, "See all policies");
  return empty(
    { title: "There is no such target", action },
    "It may have been deleted, or the link may be incomplete.",
  );
}
