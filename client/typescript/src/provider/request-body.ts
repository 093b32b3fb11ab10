/** The few facts of a request's JSON or form that its cost depends on. One pass over JSON finds them, and jumps over strings. */

import { ATTACHMENT_BYTES_MIN, FIELD_CHARS_MAX, FORM_HEAD_BYTES_MAX, TEXT_CHARS_MAX } from "../limits.js";
import { byteLength, utf8 } from "../util/index.js";
import { unescaped } from "./lexer.js";

export class RequestBody {
  model: string | undefined;
  /** True if it has a field in which models take their input. */
  hasPrompt = false;
  /** The most tokens of one answer. */
  outputMax: number | undefined;
  answers: number | undefined;
  /** Its size without attachments and numbers of tokens. */
  textBytes = 0;
  /** Images, sounds and files in base64. */
  attachments = 0;
  /** Tokens that it gives by their numbers. */
  tokenIds = 0;
  /** True if it asks the provider to cache its prompt. */
  isCached = false;
  /** The text of its messages after their last marker for caching. */
  uncachedBytes = 0;
  isStream = false;
  /** True if it asks for the usage at the end of a stream. */
  includesUsage = false;
}

const [QUOTE, BACKSLASH, COLON, COMMA, OPEN_BRACE] = [0x22, 0x5c, 0x3a, 0x2c, 0x7b];
const decoder = new TextDecoder();
const isSpace = (byte = 0): boolean => byte === 0x20 || (byte >= 0x09 && byte <= 0x0d);
const isDigit = (byte = 0): boolean => byte >= 0x30 && byte <= 0x39;

/** `undefined` unless the body is a JSON object. Malformed JSON is read as far as it goes. */
export function readBody(bytes: Uint8Array): RequestBody | undefined {
  return new Reader(bytes).read();
}

class Reader {
  readonly #bytes: Uint8Array;
  readonly #found = new RequestBody();
  #at = 0;
  #depth = 1;
  #key = "";
  #topKey = "";
  /** Where in the text the messages that no marker covers begin, while they are being read. */
  #uncachedFrom: number | undefined;
  /** A marker covers the whole block that it is in, also the fields that follow it. */
  #markedDepth: number | undefined;
  #cachesAll = false;

  constructor(bytes: Uint8Array) {
    this.#bytes = bytes;
    this.#found.textBytes = bytes.length;
  }

  read(): RequestBody | undefined {
    if (this.#skipSpace() !== OPEN_BRACE) return undefined;
    for (this.#at++; this.#at < this.#bytes.length && this.#depth > 0;) {
      const byte = this.#bytes[this.#at++];
      if (byte === QUOTE) this.#string();
      else if (byte === OPEN_BRACE || byte === 0x5b) this.#depth++;
      else if (byte === 0x7d || byte === 0x5d) this.#close();
      else if (isDigit(byte) && this.#depth > 1 && this.#key === this.#topKey) this.#tokenIds();
    }
    if (this.#cachesAll) this.#found.uncachedBytes = 0;
    return this.#found;
  }

  #skipSpace(): number | undefined {
    while (isSpace(this.#bytes[this.#at])) this.#at++;
    return this.#bytes[this.#at];
  }

  #textSoFar(): number {
    return this.#found.textBytes - (this.#bytes.length - this.#at);
  }

  #text(from: number, to: number): string {
    return decoder.decode(this.#bytes.subarray(from, to));
  }

  #tokenIds(): void {
    if (this.#key !== "input" && this.#key !== "prompt") return;
    const from = this.#at - 1;
    this.#found.tokenIds++;
    for (let it = this.#bytes[this.#at]; isDigit(it) || isSpace(it) || it === COMMA; it = this.#bytes[++this.#at]) {
      if (it === COMMA) this.#found.tokenIds++;
    }
    this.#found.textBytes -= this.#at - from;
  }

  #close(): void {
    if (this.#markedDepth === this.#depth) [this.#markedDepth, this.#uncachedFrom] = [undefined, this.#textSoFar()];
    if (--this.#depth === 1 && this.#uncachedFrom !== undefined) {
      this.#found.uncachedBytes = Math.max(this.#textSoFar() - this.#uncachedFrom, 0);
      this.#uncachedFrom = undefined;
    }
  }

  #string(): void {
    const [from, to] = [this.#at, endOfString(this.#bytes, this.#at)];
    this.#at = to + 1;
    if (this.#skipSpace() === COLON) {
      this.#at++;
      this.#field(this.#text(from, Math.min(to, from + FIELD_CHARS_MAX)));
    } else if (this.#depth === 1 && this.#key === "model") {
      this.#found.model = unescaped(this.#text(from, Math.min(to, from + TEXT_CHARS_MAX)));
    } else if (
      to - from >= ATTACHMENT_BYTES_MIN &&
      isAttachment(this.#key, this.#text(from, from + ATTACHMENT_BYTES_MIN))
    ) {
      this.#found.textBytes -= to - from;
      this.#found.attachments++;
    }
  }

  #field(key: string): void {
    this.#key = key;
    const isMarker = this.#skipSpace() === OPEN_BRACE && (key === "cache_control" || key === "cachePoint");
    this.#found.isCached ||= isMarker;
    if (isMarker && this.#uncachedFrom !== undefined) this.#markedDepth ??= this.#depth;
    if (this.#depth === 1) {
      this.#cachesAll ||= isMarker;
      this.#uncachedFrom = key === "messages" ? this.#textSoFar() : undefined;
      this.#topKey = key;
    }
    if (this.#depth > 2) return;
    const value = this.#text(this.#at, this.#at + FIELD_CHARS_MAX);
    note(this.#found, this.#depth === 1 ? key : `${this.#topKey}.${key}`, value);
  }
}

const OUTPUT_MAX =
  /^(max_(completion_|output_)?tokens|generation(Config|_config)\.max(OutputTokens|_output_tokens)|inferenceConfig\.maxTokens)$/;

function note(found: RequestBody, path: string, value: string): void {
  // Some servers take -1 for "no limit".
  const count = Math.floor(Number(/^[\d.eE+]+/.exec(value)?.[0])) || undefined;
  if (/^(messages?|inputs?|prompt|contents|texts|documents?)$/.test(path)) found.hasPrompt = true;
  // The prompt is stored at OpenAI, or consists of images for Cohere's embeddings.
  else if (/^(previous_response_id|conversation|input_type)$/.test(path)) found.hasPrompt = true;
  else if (OUTPUT_MAX.test(path)) found.outputMax = Math.max(found.outputMax ?? 0, count ?? 0) || undefined;
  else if (/^(n|generation(Config|_config)\.candidate(Count|_count))$/.test(path)) found.answers = count;
  else if (path === "stream") found.isStream = value.startsWith("true");
  else if (path === "stream_options.include_usage") found.includesUsage = value.startsWith("true");
}

function endOfString(bytes: Uint8Array, from: number): number {
  for (let end = bytes.indexOf(QUOTE, from); end >= 0; end = bytes.indexOf(QUOTE, end + 1)) {
    let backslashes = 0;
    while (bytes[end - 1 - backslashes] === BACKSLASH) backslashes++;
    if (backslashes % 2 === 0) return end;
  }
  return bytes.length;
}

function isAttachment(key: string, start: string): boolean {
  if (start.startsWith("data:") && start.includes(";base64,")) return true;
  // A prompt is text even if it looks like base64, as a gene does.
  return !/^(content|text|prompt|inputs?|system|instructions)$/.test(key) && /^[\w+/=\\-]+$/.test(start);
}

/** `undefined` unless the body is a form, or the start of one. Its files are attachments. */
export function readForm(content: Uint8Array | FormData): RequestBody | undefined {
  const found = "getAll" in content ? readFormData(content) : readMultipart(content);
  if (!found) return undefined;
  // So that the call has a cost, also if it names its file by a URL.
  [found.textBytes, found.attachments] = [Math.max(found.textBytes, 1), Math.max(found.attachments, 1)];
  found.hasPrompt = true;
  return found;
}

function readFormData(form: FormData): RequestBody {
  const found = new RequestBody();
  for (const [name, value] of form) {
    if (typeof value === "string") noteField(found, name, byteLength(value), value.slice(0, TEXT_CHARS_MAX));
    else found.attachments++;
  }
  return found;
}

/** The first line of `multipart/form-data` is its boundary. */
function readMultipart(bytes: Uint8Array): RequestBody | undefined {
  const boundary = /^--[ -~]{1,70}(?=\r\n)/.exec(decoder.decode(bytes.subarray(0, 74)))?.[0];
  if (boundary === undefined) return undefined;
  const [found, delimiter, blankLine] = [new RequestBody(), utf8(`\r\n${boundary}`), utf8("\r\n\r\n")];
  for (let from = boundary.length; from < bytes.length;) {
    const to = indexOf(bytes, delimiter, from);
    const head = bytes.subarray(from, Math.min(to, from + FORM_HEAD_BYTES_MAX));
    const headBytes = indexOf(head, blankLine, 0);
    const headers = decoder.decode(head.subarray(0, headBytes));
    const value = bytes.subarray(from + headBytes + blankLine.length, to);
    const name = /;\s*name="?([^";\r]*)/i.exec(headers)?.[1];
    if (/;\s*filename\*?=/i.test(headers)) found.attachments++;
    // A value that no boundary follows may be cut.
    else if (name !== undefined && to < bytes.length)
      noteField(found, name, value.length, decoder.decode(value.subarray(0, TEXT_CHARS_MAX)));
    from = to + delimiter.length;
  }
  return found;
}

function noteField(found: RequestBody, name: string, bytes: number, start: string): void {
  if (name === "model" || name === "model_id") found.model = start.trim();
  else if (name === "prompt") found.textBytes += bytes;
  else if (name === "n") found.answers = /^\d+$/.test(start) ? Number(start) || undefined : undefined;
}

/** The length of the bytes if they lack the pattern. */
function indexOf(bytes: Uint8Array, pattern: Uint8Array, from: number): number {
  const first = pattern[0] ?? 0;
  for (let at = bytes.indexOf(first, from); at >= 0; at = bytes.indexOf(first, at + 1)) {
    if (pattern.every((byte, offset) => bytes[at + offset] === byte)) return at;
  }
  return bytes.length;
}
