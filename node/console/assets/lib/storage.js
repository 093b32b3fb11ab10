// The browser's storage. Where the user has turned it off, the console works but forgets everything on a reload.

/** @typedef {"sessionStorage" | "localStorage"} Store */

/** Empty if there is nothing. @param {Store} store @param {string} key */
export function recall(store, key) {
  try {
    return window[store].getItem(key) ?? "";
  } catch {
    return "";
  }
}

/** An empty value removes the entry. @param {Store} store @param {string} key @param {string} value */
export function remember(store, key, value) {
  try {
    if (value) window[store].setItem(key, value);
    else window[store].removeItem(key);
  } catch {
    // See above.
  }
}

const DRAFT = "weir.draft.";
/** The same as in the tab's storage, for where that is off or too small. @type {Map<string, string>} */
const kept = new Map();

/** Text that is not applied yet. It outlives a reload and a refused token, but not signing out. */
export const drafts = {
  /** Empty if there is none. @param {string} subject */
  get: (subject) => kept.get(subject) ?? recall("sessionStorage", DRAFT + subject),

  /** An empty value removes it. @param {string} subject @param {string} value */
  set(subject, value) {
    kept.set(subject, value);
    // If the storage has no room, it must not go on holding older text.
    remember("sessionStorage", DRAFT + subject, "");
    remember("sessionStorage", DRAFT + subject, value);
  },

  clear() {
    kept.clear();
    try {
      for (const key of Object.keys(sessionStorage)) if (key.startsWith(DRAFT)) sessionStorage.removeItem(key);
    } catch {
      // See above.
    }
  },
};
