// Links between pages. They are in the hash, so a node needs to serve only one document.

import { queryString } from "./api.js";

/** @typedef {"overview" | "target" | "tenant" | "spend" | "ledger" | "explain" | "policy" | "gateways" | "cluster" | "keys"} PageName */
/** @typedef {Record<string, string | number | undefined>} Params */

/** A link such as `#/target?name=openai/gpt`. Empty parameters are left out. @param {PageName} page @param {Params} [params] */
export function link(page, params = {}) {
  return `#/${page}${queryString(params)}`;
}

/** The page and the parameters that a hash names. @param {string} hash */
export function parseLink(hash) {
  const [, page = "", query = ""] = /^#?\/?([^?]*)\??(.*)$/s.exec(hash) ?? [];
  return { page, params: new URLSearchParams(query) };
}
