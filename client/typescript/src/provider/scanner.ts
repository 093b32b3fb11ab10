/**
 * Finds the JSON in a body: all of it, the data of its server-sent events, or the messages of AWS's event stream. The
 * first byte decides which, because servers and proxies often name the wrong content type.
 */

import { ERROR_TEXT_BYTES_MAX, TEXT_BYTES_MAX, TEXT_CHARS_MAX } from "../limits.js";
import { byteLength, cut } from "../util/index.js";
import { Finder } from "./finder.js";
import { Frames } from "./frames.js";
import { Lexer } from "./lexer.js";
import { message, startOf } from "./redact.js";
import { addOutside, usageText } from "./usage.js";

/** Enough of a line to tell `data:` and `event: error` from all others. */
const LINE_START_CHARS = 16;
const DATA = "data:";

export interface Found {
  readonly usage?: string | undefined;
  readonly error?: string | undefined;
  /** True if the call may have used more than the body says. */
  readonly partial: boolean;
  readonly model?: string | undefined;
  readonly service_tier?: string | undefined;
  /** Of a stream, the generated text, reasoning and arguments that have arrived. */
  readonly output_bytes?: number | undefined;
  /** True if the call has started work that ends later. */
  readonly background?: boolean | undefined;
}

export class Scanner {
  readonly #decoder = new TextDecoder();
  readonly #isError: boolean;
  /** A 429 quotes the names of limits, and does not look at the prompt. */
  readonly #keepsQuotes: boolean;
  readonly #finder: Finder;
  #lexer: Lexer;
  #format: "json" | "lines" | undefined;
  #frames: Frames | undefined;
  #hasBytes = false;
  #lineStart = "";
  /** True if the last character was a carriage return, so that a line feed now ends no further line. */
  #followsReturn = false;
  #hasEvents = false;
  /** The beginning of an error that is not JSON. */
  #plain = "";

  /** `answers`: how many choices the request has asked for. */
  constructor(status: number, answers = 1) {
    [this.#isError, this.#keepsQuotes] = [status >= 400, status === 429];
    this.#finder = new Finder(this.#isError, this.#keepsQuotes);
    this.#finder.choices.expected = answers;
    this.#lexer = new Lexer(this.#finder);
  }

  /** Takes the next bytes, which may be cut anywhere. */
  feed(bytes: Uint8Array): void {
    // A message of AWS begins with its length, which is below 2^24.
    if (!this.#hasBytes && bytes[0] === 0) this.#frames = new Frames(this.#message.bind(this));
    this.#hasBytes ||= bytes.length > 0;
    if (this.#frames) this.#frames.feed(bytes);
    else this.#feedText(bytes);
  }

  #feedText(bytes: Uint8Array): void {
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
    const { progress, error, usage, model, serviceTier, outputBytes, hasSeveral } = this.#finder;
    this.#finder.searches.addTo(usage);
    const fits = addOutside(usage, this.#finder);
    // The usage of one choice lacks the output of the others.
    const lacksChoices = this.#finder.isUsageOfChoices && this.#finder.choices.areSeveral();
    const endsWell = hasEnded && !this.#frames?.isInMessage() && (this.#isError || !error);
    // SDKs close a stream at its last event.
    const isOver = progress === "finished" || progress === "counted";
    const isComplete = isOver || (this.#hasEvents ? !progress && endsWell : hasEnded);
    // A whole stream in which no output was found has it in an unknown place.
    const isEmpty = this.#hasEvents && (!isComplete || error !== undefined);
    const isMeasured = (this.#hasEvents || hasSeveral) && !this.#isError && (outputBytes > 0 || isEmpty);
    const goesOn = this.#finder.isBatch || (this.#finder.isDetached && !(this.#hasEvents && isComplete));
    const isCut = !hasEnded || byteLength(this.#plain) >= TEXT_BYTES_MAX;
    const plain = this.#hasEvents ? "" : message(startOf(this.#plain).trimEnd(), this.#keepsQuotes, isCut);
    const text = error ? JSON.stringify(error) : plain;
    return {
      usage: usageText(usage),
      error: text ? cut(text, ERROR_TEXT_BYTES_MAX) : undefined,
      partial: !isComplete || this.#finder.isUsageCut || !fits || lacksChoices,
      model,
      service_tier: serviceTier,
      output_bytes: isMeasured ? outputBytes : undefined,
      background: (goesOn && !this.#isError && !error) || undefined,
    };
  }

  #message(json: string, event: string | undefined): void {
    this.#hasEvents = true;
    this.#finder.expectsError ||= event === undefined;
    if (event === "messageStart") this.#finder.progress = "begun";
    this.#lexer.feed(json);
    this.#endEvent();
  }

  #endEvent(): void {
    this.#lexer = new Lexer(this.#finder);
    this.#finder.breakOff();
    this.#finder.expectsError = this.#isError;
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
      this.#endEvent();
    } else if (this.#lineStart.startsWith(DATA)) {
      this.#lexer.feed("\n");
    } else if (/^event: ?error$/.test(this.#lineStart)) {
      this.#finder.expectsError = true;
    }
    this.#lineStart = "";
  }
}
