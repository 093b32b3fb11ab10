/** Counts the searches and runs of code in OpenAI's Responses API, which are billed but missing from its usage object. */

import { isObject, type Json } from "../../util/index.js";
import { addExtra, merge } from "../usage.js";

/** The tools that have a fee. The type of a call's item is the name with `_call`. */
const TOOLS = ["web_search", "file_search", "code_interpreter"];

export class Searches {
  /** The calls of each tool in the open list of items. */
  readonly #listed = new Map<string, number>();
  /** The most that one list has had, since each repeats the earlier ones. */
  readonly #most = new Map<string, number>();
  /** The tool that the open item calls. */
  #tool: string | undefined;
  /** True if the open item's action is no search. Opening a page and finding text in it have no fee. */
  #isFree = false;

  open(role: string | undefined): void {
    if (role === "output") this.#listed.clear();
    if (role === "item") [this.#tool, this.#isFree] = [undefined, false];
  }

  /** Takes the field `type` of a container with this role. */
  noteType(role: string | undefined, type: string, extras: Set<string>): void {
    if (role === "item") this.#tool = TOOLS.find((it) => type === `${it}_call`);
    if (role === "item" && !this.#tool && type.endsWith("_call") && type !== "function_call") addExtra(extras, type);
    // A shell runs at the caller, unless it is in a container.
    if (role === "environment" && type.startsWith("container")) addExtra(extras, "container");
    if (role === "action") this.#isFree = type !== "search";
  }

  close(role: string | undefined): void {
    const tool = role === "item" && !this.#isFree && this.#tool;
    if (tool) this.#listed.set(tool, (this.#listed.get(tool) ?? 0) + 1);
    if (role !== "output") return;
    for (const [name, count] of this.#listed) this.#most.set(name, Math.max(this.#most.get(name) ?? 0, count));
  }

  /** Adds the calls of each tool to a usage object, unless that is empty or has a count of its own. */
  addTo(usage: Json): void {
    for (const [tool, count] of this.#most) {
      const values = Object.values(usage);
      const hasCount = values.some((it) => isObject(it) && (`${tool}_requests` in it || `${tool}_calls` in it));
      if (values.length > 0 && !hasCount) merge(usage, { server_tool_use: { [`${tool}_requests`]: count } });
    }
  }
}
