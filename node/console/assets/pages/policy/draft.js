// The text in the editor, and the version that it began from. No answer of the node ever replaces text that is not saved.

import { session } from "../../lib/session.js";
import { recall, remember } from "../../lib/storage.js";

/** @import { Page } from "../../lib/page.js" */
/** @typedef {{ text: string, version: number }} Source A policy file. The version is 0 if the target does not exist. */

/** The same as in the tab's storage, for where that is off or too small. @type {Map<string, string>} */
const kept = new Map();

export class Draft {
  text;
  /** What the text began from. Applying replaces only this version. */
  base;
  /** Rises with each change of the text. */
  revision = 0;
  /** Unsaved text that the user has had replaced, and can bring back. @type {Source | undefined} */
  aside;
  /** True if the text is from before a reload or a sign-in. */
  isRestored = false;
  #key;

  /** @param {Page} page @param {string} subject Tells this draft from others. @param {Source} base */
  constructor(page, subject, base) {
    this.#key = `weir.draft.${subject}`;
    this.base = base;
    this.text = base.text;
    // Only to one who may read and change all of this policy anyway.
    if (session.can("policy-admin")) this.#restore();
    page.hasUnsavedChanges = () => this.isChanged;
    // A user who leaves while signed in has agreed to lose the text. One who is signed out has not been asked.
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
    this.aside = { text: this.text, version: this.base.version };
    this.reset(base);
  }

  /** Swaps the text with the one that was set aside, so that neither is lost. */
  bringBack() {
    const { aside } = this;
    if (!aside) return;
    this.aside = this.isChanged ? { text: this.text, version: this.base.version } : undefined;
    this.#resume(aside);
  }

  /** Text from an earlier version stays tied to that one, and so meets its conflict. @param {Source} earlier */
  #resume({ text, version }) {
    if (version !== this.base.version) this.base = { text: "", version };
    this.edit(text);
  }

  #restore() {
    const [, version, text] = /^(\d+) (.*)$/s.exec(kept.get(this.#key) ?? recall("sessionStorage", this.#key)) ?? [];
    if (text === undefined || text === this.text) return;
    this.#resume({ text, version: Number(version) });
    this.isRestored = true;
  }

  /** @param {string} value */
  #store(value) {
    // What a reader does must leave an admin's text alone.
    if (!session.can("policy-admin")) return;
    kept.set(this.#key, value);
    // If the storage has no room, it must not go on holding older text.
    remember("sessionStorage", this.#key, "");
    remember("sessionStorage", this.#key, value);
  }
}
