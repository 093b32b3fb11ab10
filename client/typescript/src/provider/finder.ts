/**
 * Picks usage and errors from the tokens of a body's documents, and notices the last event of a stream.
 *
 * A document is an object at the top, or in an array at the top. Its own fields count, and those of the objects directly
 * in it, such as the `message` of Anthropic's first event.
 */

import { USAGE_FIELDS_MAX } from "../limits.js";
import { isObject, objectOf, textOf, type Json } from "../util/index.js";
import { emptyObject, Excerpt } from "./excerpt.js";
import type { Sink, Token } from "./lexer.js";

const FIRST_EVENTS = ["message_start", "response.created"];
const LAST_EVENTS = ["message_stop", "response.completed", "response.incomplete", "response.failed"];

export class Finder implements Sink {
  usage = emptyObject();
  /** The last error, as a document. */
  error: Json | undefined;
  /** How far a stream has got, if its events say so. */
  progress: "begun" | "finished" | undefined;
  /** True while documents are errors as a whole, by the status or the name of the event. */
  expectsError: boolean;
  readonly #keepsQuotes: boolean;
  #isInArray = false;
  /** True in GraphQL's list of errors. */
  #isInErrors = false;
  /** True if the body describes a batch, whose usage is that of other calls. */
  #isBatch = false;
  /** 1 in a document, 2 in an object in it. An excerpt counts its own. */
  #depth = 0;
  /** The field whose value comes next. */
  #field = "";
  /** True if the document is the last event, whose usage may be yet to come. */
  #isLast = false;
  #excerpt: Excerpt | undefined;

  constructor(expectsError: boolean, keepsQuotes: boolean) {
    [this.expectsError, this.#keepsQuotes] = [expectsError, keepsQuotes];
  }

  take(token: Token, raw: string): boolean {
    if (this.#excerpt) {
      if (token !== "close" || !this.#excerpt.isAtTop()) return this.#excerpt.take(token, raw);
      this.#keep(this.#excerpt);
      return true;
    }
    const field = this.#field;
    this.#field = token === "key" ? raw : "";
    if (token === "{") return this.#openObject(field);
    if (token === "[") return this.#openArray(field);
    if (token === "close") this.#close();
    else if (token === "text" && this.#depth === 1) this.#text(field, raw);
    else if (token === "atom" && raw === "DONE" && this.#depth === 0 && this.#isInArray) this.progress = "finished";
    return true;
  }

  /** Ends the JSON wherever it is. Half an error is kept, and half a usage is not. */
  breakOff(): void {
    if (this.#excerpt && !this.#excerpt.isUsage) this.#keep(this.#excerpt);
    [this.#excerpt, this.#depth, this.#field] = [undefined, 0, ""];
    this.#isInArray = this.#isInErrors = this.#isLast = false;
  }

  #keep(excerpt: Excerpt): void {
    const fields = excerpt.finish();
    this.#excerpt = undefined;
    if (excerpt.isUsage) {
      if (!this.#isBatch) merge(this.usage, fields);
    } else if (Object.keys(fields).length > 0 && (!this.#isInErrors || isThrottle(fields))) {
      this.error = this.#depth === 0 ? fields : { error: fields };
    }
  }

  #openArray(field: string): boolean {
    if (this.#depth === 0 && !this.#isInArray) return (this.#isInArray = true);
    if (this.#depth === 1 && field === "errors") return (this.#isInErrors = true);
    return false;
  }

  #openObject(field: string): boolean {
    if (this.#isInErrors || (this.#depth === 0 ? this.expectsError : field === "error")) {
      this.#excerpt = new Excerpt("error", this.#keepsQuotes);
    } else if (this.#depth > 0 && (field === "usage" || field === "usageMetadata")) {
      this.#excerpt = new Excerpt("usage", false);
    } else if (this.#depth < 2) {
      this.#depth++;
    } else {
      return false;
    }
    return true;
  }

  #close(): void {
    if (this.#isInErrors) {
      this.#isInErrors = false;
      return;
    }
    if (this.#depth > 0) this.#depth--;
    else this.#isInArray = false;
    if (this.#depth === 0 && this.#isLast) [this.progress, this.#isLast] = ["finished", false];
  }

  /** Takes a string that is a field of the document itself. */
  #text(field: string, raw: string): void {
    const asError = (): Excerpt => {
      const excerpt = new Excerpt("error", this.#keepsQuotes);
      excerpt.take("key", field);
      excerpt.take("text", raw);
      return excerpt;
    };
    if (field === "error" && raw !== "") this.error = asError().finish();
    else if (field === "object" && raw === "batch") [this.#isBatch, this.usage] = [true, emptyObject()];
    else if (field === "type" && raw === "error") [this.#depth, this.#excerpt] = [0, asError()];
    else if (field === "type" && FIRST_EVENTS.includes(raw)) this.progress = "begun";
    else if (field === "type" && LAST_EVENTS.includes(raw)) this.#isLast = true;
  }
}

/** Other errors of GraphQL come with a partial answer, which was served. */
function isThrottle(error: Json): boolean {
  return [error.type, objectOf(error.extensions).code].some((it) => /^(RATE_LIMIT|THROTTLED$)/.test(textOf(it) ?? ""));
}

/** Later numbers replace earlier ones, unless they are 0, which some gateways send for what an event does not tell. */
function merge(known: Json, later: Json): void {
  for (const [name, value] of Object.entries(later)) {
    const before = known[name];
    if (isObject(before) && isObject(value)) merge(before, value);
    else if (before === undefined ? Object.keys(known).length < USAGE_FIELDS_MAX : value !== 0) known[name] = value;
  }
}
