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
