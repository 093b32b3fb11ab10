/** Counts the searches and runs of code in OpenAI's Responses API, which are billed but missing from its usage object. */

import { isObject, type Json } from "../../util/index.js";
import type { Token } from "../lexer.js";
import { addExtra, merge } from "../usage.js";

/** The tools that have a fee. The type of a call's item is the name with `_call`. */
const TOOLS = ["web_search", "file_search", "code_interpreter"];

/** The searches among the items of one `output`. */
export class Searches {
  readonly #counts = new Map<string, number>();
  #depth: "list" | "item" | "action" | "environment" = "list";
  /** The field whose value comes next. */
  #field = "";
  /** The tool that the open item calls. */
  #tool: string | undefined;
  /** True if the open item's action is no search. Opening a page and finding text in it have no fee. */
  #isFree = false;

  /** True if the next `close` ends the list. */
  isAtTop(): boolean {
    return this.#depth === "list";
  }

  /** Raises the counts of earlier lists to those of this one, which repeats them. */
  raise(most: Map<string, number>): void {
    for (const [tool, count] of this.#counts) most.set(tool, Math.max(most.get(tool) ?? 0, count));
  }

  /** As `Sink.take`, for all tokens in the list. */
  take(token: Token, raw: string, extras: Set<string>): boolean {
    const [field, depth] = [this.#field, this.#depth];
    this.#field = token === "key" ? raw : "";
    if (token === "{" && depth === "list") {
      [this.#depth, this.#tool, this.#isFree] = ["item", undefined, false];
    } else if (token === "{" && depth === "item" && (field === "action" || field === "environment")) {
      this.#depth = field;
    } else if (token === "{" || token === "[") {
      return false;
    } else if (token === "close") {
      if (depth === "item" && this.#tool && !this.#isFree)
        this.#counts.set(this.#tool, (this.#counts.get(this.#tool) ?? 0) + 1);
      this.#depth = depth === "item" ? "list" : "item";
    } else if (token === "text" && field === "type") {
      if (depth === "item") this.#tool = TOOLS.find((it) => raw === `${it}_call`);
      if (depth === "item" && !this.#tool && raw.endsWith("_call") && raw !== "function_call") addExtra(extras, raw);
      // A shell runs at the caller, unless it is in a container.
      if (depth === "environment" && raw.startsWith("container")) addExtra(extras, "container");
      if (depth === "action") this.#isFree = raw !== "search";
    }
    return true;
  }
}

/** Adds the calls of each tool to a usage object, unless that is empty or has a count of its own. */
export function addSearches(usage: Json, counts: ReadonlyMap<string, number>): void {
  for (const [tool, count] of counts) {
    const values = Object.values(usage);
    const hasCount = values.some((it) => isObject(it) && (`${tool}_requests` in it || `${tool}_calls` in it));
    if (values.length > 0 && !hasCount) merge(usage, { server_tool_use: { [`${tool}_requests`]: count } });
  }
}
