/** Small tools that know nothing of admission: `check` for inputs, `time` for timers and signals, and these. */

/** A JSON object of which nothing is known yet. */
export type Json = Record<string, unknown>;

export function isObject(value: unknown): value is Json {
  return typeof value === "object" && value !== null && !Array.isArray(value);
}

export const objectOf = (value: unknown): Json => (isObject(value) ? value : {});
export const listOf = (value: unknown): unknown[] => (Array.isArray(value) ? value : []);
export const textsOf = (value: unknown): string[] => listOf(value).filter((it) => typeof it === "string");
export const textOf = (value: unknown): string | undefined => (typeof value === "string" ? value : undefined);
export const numberOf = (value: unknown): number | undefined => (typeof value === "number" ? value : undefined);

/** A field by a name that users choose, which may be `constructor`. */
export function own<T>(fields: Readonly<Record<string, T>> | undefined, name: string): T | undefined {
  return fields && Object.hasOwn(fields, name) ? fields[name] : undefined;
}

/** `undefined` unless the text is JSON. */
export function parsed(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch {
    return undefined;
  }
}

const encoder = new TextEncoder();

export const utf8 = (text: string): Uint8Array => encoder.encode(text);

/** A value as JSON in base64 that is safe in a URL. */
export function encoded(value: unknown): string {
  const base64 = btoa(String.fromCharCode(...utf8(JSON.stringify(value))));
  return base64.replaceAll("+", "-").replaceAll("/", "_").replaceAll("=", "");
}

/** The text in base64, or `undefined` if it is none. */
export function fromBase64(base64: string): string | undefined {
  try {
    return new TextDecoder().decode(Uint8Array.from(atob(base64), (it) => it.charCodeAt(0)));
  } catch {
    return undefined;
  }
}

/** Reverses `encoded`, or returns `undefined`. */
export const decoded = (text: string): unknown =>
  parsed(fromBase64(text.replaceAll("-", "+").replaceAll("_", "/")) ?? "");

export function byteLength(text: string): number {
  return /^[ -~]*$/.test(text) ? text.length : utf8(text).length;
}

/** The longest beginning of whole characters that fits. */
export function cut(text: string, bytes: number): string {
  return text.slice(0, encoder.encodeInto(text, new Uint8Array(bytes)).read);
}

/** The `max` values that were set last. */
export class Recent<T> extends Map<string, T> {
  readonly #max: number;

  constructor(max: number) {
    super();
    this.#max = max;
  }

  override set(key: string, value: T): this {
    this.delete(key);
    if (this.size >= this.#max) this.delete(this.keys().next().value ?? "");
    return super.set(key, value);
  }
}
