/** Builds a small copy of a usage object or an error from its tokens, with only what may reach Weir. */

import * as limits from "../limits.js";
import { byteLength, parsed, type Json } from "../util/index.js";
import { unescaped, type Token } from "./lexer.js";
import { isEcho, isWord, mayHoldText, message, namesTier, startOf, tierIn, withoutKeys } from "./redact.js";

/** An object in which any name is only a name, even `__proto__`. */
export const emptyObject = (): Json => Object.create(null) as Json;

export class Excerpt {
  /** Of usage, numbers, flags and single words are kept, also in objects and lists. */
  readonly isUsage: boolean;
  /** True if something was left out for lack of room. */
  isCut = false;
  readonly #keepsQuotes: boolean;
  readonly #top = emptyObject();
  /** The containers that are open inside the top one, each with its name in its parent. */
  readonly #open: { readonly key: string; readonly value: Json | unknown[] }[] = [];
  /** The name of the next value. The items of an array have the array's. */
  #key = "";
  /** Bytes of JSON that may still be added. */
  #room: number;
  /** The levels of usage that are kept, with its own. */
  readonly #usageDepthMax: number;

  /** Begins inside an object. That of `tools` will become a field of the usage. */
  constructor(subject: "usage" | "tools" | "error", keepsQuotes: boolean) {
    [this.isUsage, this.#keepsQuotes] = [subject !== "error", keepsQuotes];
    this.#usageDepthMax = limits.USAGE_DEPTH_MAX - Number(subject === "tools");
    // An error gets another object around it.
    this.#room = this.isUsage ? limits.USAGE_BYTES_MAX - 2 : limits.ERROR_TEXT_BYTES_MAX - 16;
  }

  /** True if the next `close` ends it. */
  isAtTop(): boolean {
    return this.#open.length === 0;
  }

  take(token: Token, raw: string): boolean {
    if (token === "{" || token === "[") return this.#enter(token);
    if (token === "key") this.#key = unescaped(raw.slice(0, limits.FIELD_CHARS_MAX));
    else if (token === "close") this.#leave();
    else if (token === "atom") this.#atom(parsed(raw));
    else if (this.isUsage) this.#word(unescaped(raw));
    else if (mayHoldText(this.#key)) {
      this.#add(message(unescaped(startOf(raw)), this.#keepsQuotes, byteLength(raw) >= limits.TEXT_BYTES_MAX));
    }
    return true;
  }

  /** What it has, also if the JSON broke off. */
  finish(): Json {
    while (!this.isAtTop()) this.#leave();
    return this.#top;
  }

  #atom(value: unknown): void {
    // In an error, a list of numbers may be a prompt's tokens.
    if (!this.isUsage && (Array.isArray(this.#open.at(-1)?.value) || isEcho(this.#key))) return;
    if (Number.isFinite(value) || typeof value === "boolean") this.#add(value);
  }

  #word(text: string): void {
    const word = namesTier(this.#key) ? (tierIn(text, limits.USAGE_TEXT_BYTES_MAX) ?? "") : text;
    if (isWord(word, limits.USAGE_TEXT_BYTES_MAX)) this.#add(word);
  }

  #enter(token: "{" | "["): boolean {
    const depth = this.#open.length + 1;
    const isWanted = this.isUsage ? depth < this.#usageDepthMax : depth < limits.ERROR_DEPTH_MAX && !isEcho(this.#key);
    if (!isWanted || !this.#pay(2)) return false;
    this.#open.push({ key: this.#key, value: token === "{" ? emptyObject() : [] });
    return true;
  }

  #leave(): void {
    const left = this.#open.pop();
    if (!left) return;
    this.#key = left.key;
    if (Object.keys(left.value).length > 0) this.#insert(left.value);
    else this.#room += this.#price(2);
  }

  #add(value: unknown): void {
    if (this.#pay(byteLength(JSON.stringify(value)))) this.#insert(value);
  }

  /** The bytes that a value takes with its name, colon and comma. */
  #price(valueBytes: number): number {
    return valueBytes + byteLength(JSON.stringify(this.#key)) + 2;
  }

  #pay(valueBytes: number): boolean {
    const price = this.#price(valueBytes);
    const fits = price <= this.#room - (this.isUsage && !this.isAtTop() ? limits.USAGE_TOTALS_BYTES : 0);
    if (fits) this.#room -= price;
    else this.isCut = true;
    return fits;
  }

  #insert(value: unknown): void {
    const parent = this.#open.at(-1)?.value ?? this.#top;
    if (Array.isArray(parent)) parent.push(value);
    else parent[withoutKeys(this.#key)] = value;
  }
}
