/**
 * Finds the JSON in a body: all of it, or the data of its server-sent events. The first character decides which, because
 * servers and proxies often name the wrong content type.
 */

import { RESPONSE_MAX, TEXT_CHARS_MAX } from "../limits.js";
import { byteLength, cut, objectOf, type Json } from "../util/index.js";
import { Finder } from "./finder.js";
import { Lexer } from "./lexer.js";
import { message } from "./redact.js";

/** Enough of a line to tell `data:` and `event: error` from all others. */
const LINE_START_CHARS = 16;
const DATA = "data:";

export interface Found {
  readonly usage?: string | undefined;
  readonly error?: string | undefined;
  /** True if the call may have used more than the body says. */
  readonly partial: boolean;
}

export class Scanner {
  readonly #decoder = new TextDecoder();
  readonly #isError: boolean;
  /** A 429 quotes the names of limits, and does not look at the prompt. */
  readonly #keepsQuotes: boolean;
  readonly #finder: Finder;
  #lexer: Lexer;
  #format: "json" | "lines" | undefined;
  #lineStart = "";
  /** True if the last character was a carriage return, so that a line feed now ends no further line. */
  #followsReturn = false;
  #hasEvents = false;
  /** The beginning of an error that is not JSON. */
  #plain = "";

  constructor(status: number) {
    [this.#isError, this.#keepsQuotes] = [status >= 400, status === 429];
    this.#finder = new Finder(this.#isError, this.#keepsQuotes);
    this.#lexer = new Lexer(this.#finder);
  }

  /** Takes the next bytes, which may be cut anywhere. */
  feed(bytes: Uint8Array): void {
    const decoded = this.#decoder.decode(bytes, { stream: true });
    const text = this.#format ? decoded : decoded.trimStart();
    if (text === "") return;
    this.#format ??= /^[{[]/.test(text) ? "json" : "lines";
    if (this.#format === "json") this.#lexer.feed(text);
    else this.#lines(text);
  }

  /** `hasEnded`: the body was read to its end. */
  finish(hasEnded: boolean): Found {
    this.#finder.breakOff();
    const { progress, error, usage } = this.#finder;
    let isComplete = hasEnded;
    // SDKs close a stream at its last event.
    if (this.#hasEvents) isComplete = progress ? progress === "finished" : hasEnded && (this.#isError || !error);
    const isCut = !hasEnded || this.#plain.length === TEXT_CHARS_MAX;
    const plain = this.#hasEvents
      ? ""
      : message(this.#plain.trimEnd().replace(/\p{Cs}/gu, ""), this.#keepsQuotes, isCut);
    const text = error ? JSON.stringify(error) : plain;
    return { usage: usageText(usage), error: text ? cut(text, RESPONSE_MAX.error) : undefined, partial: !isComplete };
  }

  #lines(text: string): void {
    if (this.#isError) this.#plain += text.slice(0, TEXT_CHARS_MAX - this.#plain.length);
    const parts = text.slice(Number(this.#followsReturn && text.startsWith("\n"))).split(/\r\n?|\n/);
    this.#followsReturn = text.endsWith("\r");
    parts.forEach((part, index) => {
      if (index > 0) this.#endLine();
      this.#continueLine(part);
    });
  }

  #continueLine(part: string): void {
    const known = this.#lineStart.length;
    this.#lineStart += part.slice(0, LINE_START_CHARS - known);
    if (!this.#lineStart.startsWith(DATA)) return;
    this.#hasEvents = true;
    this.#lexer.feed(part.slice(Math.max(DATA.length - known, 0)));
  }

  #endLine(): void {
    if (this.#lineStart === "") {
      this.#lexer = new Lexer(this.#finder);
      this.#finder.breakOff();
      this.#finder.expectsError = this.#isError;
    } else if (this.#lineStart.startsWith(DATA)) {
      this.#lexer.feed("\n");
    } else if (/^event: ?error$/.test(this.#lineStart)) {
      this.#finder.expectsError = true;
    }
    this.#lineStart = "";
  }
}

/** Usage as JSON that fits. The details go first, then the fields with the longest names. */
function usageText(usage: Json): string | undefined {
  const textOf = (entries: [string, unknown][]): string => JSON.stringify(Object.fromEntries(entries));
  const size = (value: unknown): number => Object.keys(objectOf(value)).length;
  const entries = Object.entries(usage).sort(([a, ofA], [b, ofB]) => size(ofA) - size(ofB) || a.length - b.length);
  while (byteLength(textOf(entries)) > RESPONSE_MAX.usage) entries.pop();
  return entries.length > 0 ? textOf(entries) : undefined;
}
