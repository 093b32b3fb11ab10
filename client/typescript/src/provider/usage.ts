/** Gathers the usage objects of a body into one, and makes that fit a node's bound. It interprets nothing. */

import { CHOICES_MAX, EXTRAS_MAX, USAGE_BYTES_MAX, USAGE_FIELDS_MAX } from "../limits.js";
import { byteLength, isObject, objectOf, type Json } from "../util/index.js";
import type { Finder } from "./finder.js";

/** The usage in a field that may hold one. Many APIs have a `meta`, in which Cohere has its counts. */
export function usageIn(field: string, fields: Json): Json {
  if (field !== "meta") return fields;
  if (isObject(fields.usage) || !isObject(fields.billed_units)) return objectOf(fields.usage);
  return Object.fromEntries(Object.entries(fields).filter(([it]) => /^(billed_units|tokens|cached_tokens)$/.test(it)));
}

/**
 * Later values replace earlier ones. Zeros do so only beside a count of the input, since some gateways send them for
 * what an event does not tell.
 */
export function merge(known: Json, later: Json): void {
  mergeFields(known, later, countsAnything([later.input_tokens, later.prompt_tokens, later.promptTokenCount]));
  // Each object has a bounded number of fields, but a stream could fill four levels of them.
  shrink(known, USAGE_BYTES_MAX);
}

function mergeFields(known: Json, later: Json, tellsAll: boolean): void {
  // Of too many fields, all clients keep those that sort first.
  for (const name of Object.keys(later).toSorted()) {
    const [before, value] = [known[name], later[name]];
    const isTold = tellsAll || value !== 0;
    if (isObject(before) && isObject(value)) mergeFields(before, value, tellsAll);
    else if (before === undefined ? Object.keys(known).length < USAGE_FIELDS_MAX : isTold) known[name] = value;
  }
}

/** True if a value is or has a number above 0. */
export const countsAnything = (value: unknown): boolean =>
  typeof value === "number" ? value > 0 : typeof value === "object" && Object.values(value ?? {}).some(countsAnything);

/** True for the name of an object that shows some use beside the usage. */
export const isExtra = (field: string): boolean =>
  /^(container|guardrail|usage_breakdown)$|(_usage|Usage)$/.test(field) && field !== "tool_usage";

/** Notes something that may have a fee. The cluster's profile knows what is free. */
export function addExtra(extras: Set<string>, name: string): void {
  if (extras.size < EXTRAS_MAX) extras.add(/^[\w-]{1,48}$/.test(name) ? name : "other");
}

/** Adds the use that an answer has told outside its usage object, unless that is empty. False if not all of both fits. */
export function addOutside(usage: Json, { queries, hasMaps, tools, extras }: Finder): boolean {
  if (Object.keys(usage).length === 0) return true;
  if (queries.size > 0) usage.web_search_queries ??= queries.size;
  if (hasMaps) usage.maps_requests ??= 1;
  if (tools) usage.tool_usage ??= tools;
  const names = [...extras].filter((it) => it !== "image_generation_call" || !countsAnything(tools?.image_gen));
  if (names.length > 0) usage.extras ??= Object.fromEntries(names.map((it) => [it, 1]));
  const count = Object.keys(usage).length;
  shrink(usage, USAGE_BYTES_MAX);
  return Object.keys(usage).length === count;
}

/** Removes the largest fields until the JSON has at most so many bytes. */
export function shrink(usage: Json, bytesMax: number): void {
  let excess = byteLength(JSON.stringify(usage)) - bytesMax;
  if (excess <= 0) return;
  const sizes = Object.entries(usage).map((it) => [it[0], byteLength(JSON.stringify(it)) - 1] as const);
  for (const [name, bytes] of sizes.sort(([a, ofA], [b, ofB]) => ofB - ofA || (a < b ? 1 : -1))) {
    if (excess <= 0) return;
    Reflect.deleteProperty(usage, name);
    excess -= bytes;
  }
}

export const usageText = (usage: Json): string | undefined =>
  Object.keys(usage).length > 0 ? JSON.stringify(usage) : undefined;

/** The alternative answers to one request, which Gemini calls candidates. A usage is final only when all have stopped. */
export class Choices {
  /** How many the request has asked for. One may stop before another has begun. */
  expected = 1;
  /** The index of the open choice. Gemini leaves out an index of 0. */
  index = 0;
  /** True if the open choice has said why it stopped. */
  hasStopped = false;
  /** For each index that has appeared, whether that choice has stopped. */
  readonly #seen = new Map<number, boolean>();

  /** Opens the part of a choice that one event has. */
  open(): void {
    [this.index, this.hasStopped] = [0, false];
  }

  close(): void {
    if (this.#seen.size > CHOICES_MAX) return;
    this.#seen.set(this.index, this.hasStopped || this.#seen.get(this.index) === true);
  }

  areSeveral(): boolean {
    return this.#seen.size > 1;
  }

  /** True if a choice may still bring output. That is never so in a format without choices. */
  mayGoOn(): boolean {
    const count = this.#seen.size;
    return count > CHOICES_MAX || (count > 0 && count < this.expected) || [...this.#seen.values()].includes(false);
  }
}

/** The tools that have a fee. The type of a call's item is the name with `_call`. */
const TOOLS = ["web_search", "file_search", "code_interpreter"];

/** Counts the searches and runs of code in OpenAI's Responses API, which are billed but missing from its usage object. */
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
