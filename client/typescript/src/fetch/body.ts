/** Shows a response's body to the scanner as its reader gets it, and releases the grant when it ends. */

import type { Grant } from "../call/grant.js";
import type { Released } from "../call/release.js";
import type { Context } from "../context.js";
import { ERROR_BYTES_MAX, VERDICT_MS } from "../limits.js";
import { isAboutStoredAnswer, startsJob, tierAt } from "../provider/endpoint.js";
import { obviousVerdict } from "../provider/obvious.js";
import { countsTokens } from "../provider/redact.js";
import { headersOf, tierOf, type ProviderResponse } from "../provider/response.js";
import { Scanner } from "../provider/scanner.js";
import { objectOf } from "../util/index.js";
import { now, onAbort, within } from "../util/time.js";
import type { Seen } from "./request.js";

/** By the headers of the response, which SDKs hand on. A header itself could be passed on to strangers. */
const grants = new WeakMap<object, Grant>();

/** The `handle` of the grant behind a response of a gated `fetch`, for `Weir.release`; otherwise `undefined`. */
export function handleOf(response: unknown): string | undefined {
  return grants.get(objectOf(objectOf(response).headers))?.handle;
}

/** What reading a response takes beside the response. */
export interface Reading {
  readonly request: Seen;
  /** How many alternative answers the request asks for. */
  readonly answers: number;
  readonly context: Context;
}

type Ended = { readonly response: ProviderResponse; readonly released: Promise<Released> };

const BACKGROUND =
  "a call has started a batch or other background work, whose use is not billed until you report it: keep " +
  "handleOf(response), and within 48 hours call weir.release(handle, { usage, model, serviceTier })";

export class Body {
  readonly status: number;
  readonly #original: Response;
  readonly #grant: Grant;
  readonly #context: Context;
  readonly #scanner: Scanner | undefined;
  readonly #reader: ReadableStreamDefaultReader<Uint8Array> | undefined;
  /** What was read of an error before its reader asked. */
  readonly #ahead: Uint8Array[] = [];
  readonly #headersAfterMs: number;
  readonly #startsWork: boolean;
  readonly #url: URL;
  #stopListening: (() => void) | undefined;
  #ended: Ended | undefined;

  constructor(response: Response, grant: Grant, { request, answers, context }: Reading, sentAt: number) {
    [this.#original, this.#grant, this.#context, this.#url] = [response, grant, context, request.url];
    [this.status, this.#headersAfterMs] = [response.status, now() - sentAt];
    // The usage or the error in a stored answer is that of another call.
    const isRead = this.status >= 400 || (request.method !== "GET" && !isAboutStoredAnswer(request.url.pathname));
    this.#scanner = isRead ? new Scanner(this.status, answers) : undefined;
    this.#startsWork = this.status < 300 && isRead && startsJob(request.url.pathname);
    const stream = response.body as ReadableStream<Uint8Array> | null;
    // Some replacements of `fetch` have streams of their own kind, which are handed on unread.
    this.#reader = typeof stream?.getReader === "function" && this.status < 600 ? stream.getReader() : undefined;
    if (this.#reader) this.#stopListening = onAbort(request.signal, () => void this.#end(false));
    else this.#end(!stream);
  }

  /** Reads ahead, and releases the grant. `isWhole`: that was all of the body, and its connection is free. */
  async readError(): Promise<Pick<Released, "verdict" | "retryInMs"> & { isWhole: boolean }> {
    let isWhole = false;
    for (let room = ERROR_BYTES_MAX; room >= 0 && this.#reader && !isWhole;) {
      // The status of a body that breaks off still counts. The caller meets the break when it reads that far.
      const chunk = await this.#read().catch(() => null);
      if (chunk === null) break;
      if (chunk) this.#ahead.push(chunk);
      [room, isWhole] = [room - (chunk?.length ?? 0), !chunk];
    }
    const { response, released } = this.#end(isWhole);
    const { verdict, retryInMs } = (await within(VERDICT_MS, released)) ?? obviousVerdict(response);
    return { verdict, retryInMs, isWhole: isWhole || !this.#original.body };
  }

  /** The response for the caller. `isFinal` keeps an SDK from sleeping and trying again. */
  response(isFinal: boolean): Response {
    const response = this.#wrapped(isFinal);
    grants.set(response.headers, this.#grant);
    return response;
  }

  #wrapped(isFinal: boolean): Response {
    const { status, statusText, url, redirected, type, body: unread } = this.#original;
    if (!this.#reader && (unread || !isFinal)) return this.#original;
    const headers = new Headers(this.#original.headers);
    if (isFinal) headers.set("x-should-retry", "false");
    const pull = async (controller: ReadableStreamDefaultController<Uint8Array>): Promise<void> => {
      const chunk = this.#ahead.shift() ?? (await this.#read());
      if (chunk) controller.enqueue(chunk);
      else controller.close();
    };
    const cancel = (reason: unknown): Promise<void> | undefined => {
      this.#end(false);
      return this.#reader?.cancel(reason);
    };
    // Without room in the queue, nothing is read before the caller asks for it.
    const stream = this.#reader ? new ReadableStream({ pull, cancel }, { highWaterMark: 0 }) : null;
    const origin = { url: { value: url }, redirected: { value: redirected }, type: { value: type } };
    return Object.defineProperties(new Response(stream, { status, statusText, headers }), origin);
  }

  async #read(): Promise<Uint8Array | undefined> {
    try {
      const chunk = (await this.#reader?.read())?.value;
      if (!chunk) this.#end(true);
      else if (!this.#ended) this.#scanner?.feed(chunk);
      return chunk;
    } catch (error) {
      // An abort or a cancel by the caller has ended the call before.
      this.#end(false, true);
      throw error;
    }
  }

  #end(isComplete: boolean, isBroken = false): Ended {
    if (this.#ended) return this.#ended;
    this.#stopListening?.();
    const found = this.#scanner?.finish(isComplete);
    // The counts of a stored answer are those of the call that has made it.
    const headers = [...this.#original.headers].filter(([name]) => found ?? !countsTokens(name));
    const tier = found?.service_tier ?? tierOf(headers);
    const response = {
      status: this.status,
      headers: headersOf(headers),
      headers_after_ms: this.#headersAfterMs,
      ...(found ?? { partial: false }),
      service_tier: found ? tierAt(this.#url.hostname, this.#url.pathname, tier) : tier,
      ...(this.#startsWork && { background: true }),
    };
    if (response.background) this.#context.warnOnce(BACKGROUND);
    // Without the outcome, the circuit breaker would take it for a success that its reader has closed.
    const lacksEnd = !found || (found.partial && !found.error);
    const hasFailed = isBroken && this.#grant.upstream !== undefined && this.status < 400 && lacksEnd;
    const released = this.#grant.end({ response, outcome: hasFailed ? "failed" : undefined });
    return (this.#ended = { response, released });
  }
}
