// The text in the editor, and the version that it began from. No answer of the node ever replaces text that is not saved.

import { session } from "../../lib/session.js";
import { drafts } from "../../lib/storage.js";

/** @import { Page } from "../../lib/page.js" */
/** @typedef {{ text: string, version: number }} Source A policy file. The version is 0 if the target does not exist. */

/** A text may name any target, so only its author gets it back. @param {string} subject @param {string} author */
const keyOf = (subject, author) => JSON.stringify([subject, author]);

export class Draft {
  text;
  /** What the text began from. Applying replaces only this version. */
  base;
  /** Rises with each change of the text. */
  revision = 0;
  /** Unsaved texts that the user has had replaced, and can bring back; the latest first. @type {Source[]} */
  aside = [];
  /** True if the text is from before a reload or a sign-in. */
  isRestored = false;
  #key;

  /** @param {Page} page @param {string} subject Tells this draft from others. @param {Source} base */
  constructor(page, subject, base) {
    this.#key = keyOf(subject, session.isOpen ? "" : (session.principal?.name ?? ""));
    this.base = base;
    this.text = base.text;
    if (session.can("policy-admin")) this.#restore(keyOf(subject, ""));
    page.hasUnsavedChanges = () => this.isChanged;
    // A user who leaves while signed in has agreed to lose the text. One whose token is refused has not been asked.
    page.signal.addEventListener("abort", () => session.state === "signed-in" && this.#store(""));
  }

  get isChanged() {
    return this.text !== this.base.text;
  }

  /** @param {string} text */
  edit(text) {
    this.text = text;
    this.revision++;
    this.#store(this.isChanged ? `${this.base.version} ${text}` : "");
  }

  /** Keeps the text, as a change of another version. @param {Source} base */
  rebase(base) {
    this.base = base;
    this.edit(this.text);
  }

  /** Begins anew from a version. @param {Source} base */
  reset(base) {
    [this.base, this.isRestored] = [base, false];
    this.edit(base.text);
  }

  /** The same, but the text can be brought back. @param {Source} base */
  setAside(base) {
    this.aside.unshift({ text: this.text, version: this.base.version });
    this.reset(base);
  }

  /** Resumes the text that was set aside last. Changed text goes behind the others, so that each comes up in turn. */
  bringBack() {
    const latest = this.aside.shift();
    if (!latest) return;
    if (this.isChanged) this.aside.push({ text: this.text, version: this.base.version });
    this.#resume(latest);
  }

  /** Text from an earlier version stays tied to that one, and so meets its conflict. @param {Source} earlier */
  #resume({ text, version }) {
    if (version !== this.base.version) this.base = { text: "", version };
    this.edit(text);
  }

  /** @param {string} nameless The key of text from before access control was turned on, which is anybody's. */
  #restore(nameless) {
    const [, version, text] = /^(\d+) (.*)$/s.exec(drafts.get(this.#key) || drafts.get(nameless)) ?? [];
    drafts.set(nameless, "");
    if (text === undefined || text === this.text) return;
    this.#resume({ text, version: Number(version) });
    this.isRestored = true;
  }

  /** @param {string} value */
  #store(value) {
    // What a reader does must leave an admin's text alone.
    if (session.can("policy-admin")) drafts.set(this.#key, value);
  }
}
