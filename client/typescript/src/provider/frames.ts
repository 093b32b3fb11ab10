/** Cuts AWS's binary event stream (`application/vnd.amazon.eventstream`) into the JSON of its messages. */

import { FRAME_BYTES_MAX } from "../limits.js";
import { fromBase64, objectOf, parsed, textOf } from "../util/index.js";

/** A message begins with its length, the length of its headers, and a checksum of both. */
const PRELUDE_BYTES = 12;
/** It ends with a checksum of all the rest. */
const CHECKSUM_BYTES = 4;
/** The size of a header's value by its type. Types 6 and 7, bytes and text, give theirs in two bytes. */
const VALUE_BYTES = [0, 0, 1, 2, 4, 8, undefined, undefined, 8, 16];

const decoder = new TextDecoder();

/** `event` is the name that a message gives itself, or `undefined` for an error. */
type Take = (json: string, event: string | undefined) => void;

export class Frames {
  readonly #take: Take;
  #buffer = new Uint8Array(PRELUDE_BYTES);
  /** The bytes of the present message that have come. */
  #filled = 0;
  /** Its length, once the prelude has told it. */
  #length: number | undefined;
  /** True if a prelude was wrong. The body is then something else, such as a video, or is damaged. */
  #isLost = false;

  constructor(take: Take) {
    this.#take = take;
  }

  /** True if the bytes so far end inside a message. */
  isInMessage(): boolean {
    return this.#length !== undefined;
  }

  feed(bytes: Uint8Array): void {
    for (let at = 0; at < bytes.length && !this.#isLost;) {
      const wanted = this.#length ?? PRELUDE_BYTES;
      const part = bytes.subarray(at, at + wanted - this.#filled);
      if (wanted <= FRAME_BYTES_MAX) this.#buffer.set(part, this.#filled);
      [at, this.#filled] = [at + part.length, this.#filled + part.length];
      if (this.#filled < wanted) return;
      if (this.#length === undefined) this.#begin();
      else this.#end(this.#length);
    }
  }

  #begin(): void {
    const view = new DataView(this.#buffer.buffer);
    const [length, headerBytes] = [view.getUint32(0), view.getUint32(4)];
    this.#isLost =
      view.getUint32(8) !== crc32(this.#buffer.subarray(0, 8)) || length < PRELUDE_BYTES + headerBytes + CHECKSUM_BYTES;
    if (this.#isLost) return;
    this.#length = length;
    if (length <= this.#buffer.length || length > FRAME_BYTES_MAX) return;
    const larger = new Uint8Array(length);
    larger.set(this.#buffer);
    this.#buffer = larger;
  }

  #end(length: number): void {
    [this.#length, this.#filled] = [undefined, 0];
    if (length > FRAME_BYTES_MAX) return;
    const payloadAt = PRELUDE_BYTES + new DataView(this.#buffer.buffer).getUint32(4);
    const headers = textHeadersOf(this.#buffer.subarray(PRELUDE_BYTES, payloadAt));
    const payload = decoder.decode(this.#buffer.subarray(payloadAt, length - CHECKSUM_BYTES));
    const type = headers.get(":exception-type") ?? headers.get(":error-code");
    const { bytes, message } = objectOf(parsed(payload));
    if (type === undefined) {
      // Bedrock's `invoke-with-response-stream` has each of the model's own events in base64.
      const event = typeof bytes === "string" ? fromBase64(bytes) : undefined;
      this.#take(event ?? payload, headers.get(":event-type") ?? "");
    } else {
      this.#take(JSON.stringify({ type, message: textOf(message) ?? headers.get(":error-message") }), undefined);
    }
  }
}

function textHeadersOf(bytes: Uint8Array): Map<string, string> {
  const headers = new Map<string, string>();
  for (let at = 0; at < bytes.length;) {
    const typeAt = at + 1 + (bytes[at] ?? 0);
    const fixed = VALUE_BYTES[bytes[typeAt] ?? 0];
    const end = typeAt + 1 + (fixed ?? 2 + 256 * (bytes[typeAt + 1] ?? 0) + (bytes[typeAt + 2] ?? 0));
    if (bytes[typeAt] === 7) {
      headers.set(decoder.decode(bytes.subarray(at + 1, typeAt)), decoder.decode(bytes.subarray(typeAt + 3, end)));
    }
    at = end;
  }
  return headers;
}

function crc32(bytes: Uint8Array): number {
  let sum = ~0;
  for (const byte of bytes) {
    sum ^= byte;
    for (let bit = 0; bit < 8; bit++) sum = (sum >>> 1) ^ (sum & 1 ? 0xedb88320 : 0);
  }
  return ~sum >>> 0;
}
