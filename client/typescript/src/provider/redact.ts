/** Which parts of an error or a header may reach Weir. */

import { TEXT_BYTES_MAX } from "../limits.js";
import { byteLength, cut, utf8 } from "../util/index.js";

const REMOVED = "...";

/** Fields in which errors repeat the request or the answer. */
const ECHOES =
  /^(arguments|body|choices|contents?|ctx|failed_generation|flagged_input|inputs?|messages|output|prompt|request|text|value)$/i;

/** Fields in which errors have their own text, without `_`, `-` and `@`. */
const TEXTS =
  /^(code|details?|error(code|description|message|s|type)?|message|msg|object|param|quota(id|metric|value)|raw|reason|retry(after|delay)|status|title|type)$/i;

/** How well-known keys and tokens begin. */
const KEY_PREFIXES = /^(sk[-_]|csk-|gsk_|xai-|hf_|ghp_|github_pat_|xox|AIza|AKIA|ASIA|eyJ)/;

/** Letters and digits in a row from which a word that has both is taken for a key. No model's name has as many. */
const RANDOM_RUN_MIN = 16;

const OPENING = /["`{[\u201c]|(?<![\p{L}\p{N}])'/u;
const CLOSING: Readonly<Record<string, string>> = { "{": "}", "[": "]", "\u201c": "\u201d" };

export const isEcho = (field: string): boolean => ECHOES.test(field);

export const isAboutLimits = (header: string): boolean => /rate-?limit|retry-after|call-limit|errortype/i.test(header);

/** Bedrock's `invoke` has its usage in such headers. */
export const countsTokens = (header: string): boolean => header.includes("token-count");

/** True for a text that can be the name of something, and is neither a sentence nor like a key. */
export const isWord = (text: string, bytesMax: number): boolean =>
  /^[^\s\p{Cc}]+$/u.test(text) && byteLength(text) <= bytesMax && withoutKeys(text) === text;

/** The start of a service tier, which is all that a node compares, if that is a word. */
export const tierIn = (text: string, bytesMax: number): string | undefined =>
  [cut(text, bytesMax)].find((it) => isWord(it, bytesMax));

export const namesTier = (field: string): boolean => field === "service_tier" || field === "serviceTier";

/** OpenRouter puts the headers of the provider behind it into its errors. */
export const mayHoldText = (field: string): boolean => TEXTS.test(field.replace(/[-_@]/g, "")) || isAboutLimits(field);

/** What is kept of a text in an error. A character that is cut is replaced, as in the other clients. */
export const startOf = (text: string): string => new TextDecoder().decode(utf8(text).subarray(0, TEXT_BYTES_MAX));

/** An error's text without keys and quotations. `isCut`: its end is missing, and perhaps that of a quotation. */
export function message(text: string, keepsQuotes: boolean, isCut: boolean): string {
  const from = keepsQuotes ? -1 : text.search(OPENING);
  if (from < 0) return withoutKeys(text);
  // Up to the last mark, since what is quoted may have marks of its own.
  const to = text.lastIndexOf(CLOSING[text.charAt(from)] ?? text.charAt(from));
  const after = !isCut && to > from ? text.slice(to + 1) : "";
  return withoutKeys(text.slice(0, from) + REMOVED + (after.split(OPENING)[0] ?? ""));
}

export function withoutKeys(text: string): string {
  return text.replace(/[\w*+-]+/g, (word, at: number) =>
    looksLikeKey(word) || (at >= 7 && text.startsWith("Bearer", at - 7)) ? REMOVED : word,
  );
}

function looksLikeKey(word: string): boolean {
  const isRandom = (run: string): boolean => run.length >= RANDOM_RUN_MIN && /\d/.test(run) && /[a-z]/i.test(run);
  return word.length >= 8 && (KEY_PREFIXES.test(word) || word.includes("***") || word.split(/[-_]/).some(isRandom));
}
