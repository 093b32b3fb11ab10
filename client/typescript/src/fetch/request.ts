/** The options of a gated `fetch`, and the call that they make of a request. */

import { checkLabels, type Call, type Units } from "../call/index.js";
import { DURATION_MAX_MS, FORM_AHEAD_BYTES_MAX, FORM_AHEAD_MS, LABELS_MAX } from "../limits.js";
import { takesMedia } from "../provider/endpoint.js";
import { estimate } from "../provider/index.js";
import * as check from "../util/check.js";
import { own, utf8 } from "../util/index.js";
import { abortable, now, within } from "../util/time.js";

/** What a function that computes a cost gets to see. */
export interface SeenRequest {
  readonly method: string;
  readonly url: URL;
  readonly headers: Headers;
  /** Empty if there is none, or if it is a form, a file or a stream. */
  readonly body: Uint8Array;
}

export interface FetchFields extends Pick<Call, "tenant" | "priority"> {
  /** The longest wait of a request, over all its repeats. Default: half of its timeout, if that is known. */
  readonly deadlineMs?: number | undefined;
  /** Further labels, or other values for `provider` and `model`. */
  readonly labels?: Call["labels"];
  /** Replaces the whole estimate. */
  readonly cost?: Units | ((request: SeenRequest) => Units) | undefined;
  /** Without `cost`, replaces only the upper bounds that it names. */
  readonly costMax?: Units | ((request: SeenRequest) => Units) | undefined;
}

export interface FetchOptions extends FetchFields {
  readonly target: string;
  /** The name of a profile, for a host that does not tell it, such as a gateway's. */
  readonly provider?: string | undefined;
  /** Is called for each request, and wins over the other options. It can read an `AsyncLocalStorage`. */
  readonly context?: (() => FetchFields | undefined) | undefined;
  /** Reaches the provider. Default: the global `fetch` as it is now. */
  readonly fetch?: typeof fetch | undefined;
}

export interface Seen extends SeenRequest {
  readonly signal: AbortSignal | undefined;
  readonly isRepeatable: boolean;
  /** A form that `body` lacks, or the start of one. */
  readonly form: FormData | Uint8Array | undefined;
  /** Sends it with the inner `fetch`. */
  readonly send: () => Promise<Response>;
}

const FIELDS = ["tenant", "priority", "deadlineMs", "labels", "cost", "costMax"];

export function checkOptions(options: FetchOptions): FetchOptions {
  check.fields("the options of fetch", options, ["target", "provider", "context", "fetch", ...FIELDS]);
  check.name("target", options.target);
  for (const field of ["provider", "tenant", "priority"] as const) check.optional(field, options[field], check.name);
  for (const field of ["context", "fetch"] as const) check.optional(field, options[field], check.callable);
  for (const field of ["cost", "costMax"] as const) {
    if (typeof options[field] !== "function") check.optional(field, options[field], check.units);
  }
  check.optional("deadlineMs", options.deadlineMs, check.range(0, DURATION_MAX_MS));
  return { ...options, labels: check.optional("labels", options.labels, checkLabels) };
}

type Input = Parameters<typeof fetch>[0];

const isRequest = (input: Input): input is Request => typeof input === "object" && "url" in input;

export function urlOf(input: Input): URL {
  return new URL(isRequest(input) ? input.url : input, (globalThis as { location?: { href: string } }).location?.href);
}

export async function seen(url: URL, input: Input, given: RequestInit | undefined, inner: typeof fetch): Promise<Seen> {
  const request = isRequest(input) ? input : undefined;
  const headers = new Headers(given?.headers ?? request?.headers);
  const type = headers.get("content-type") ?? "";
  const signal = (given?.signal === undefined ? request?.signal : given.signal) ?? undefined;
  let [init, start] = [given, undefined as Uint8Array | undefined];
  // The body of a `Request` is always a stream, even if it was made from text.
  if (request?.body && !init?.body && type.includes("json")) {
    init = { ...init, body: await request.arrayBuffer() };
  }
  let body: unknown = init?.body ?? request?.body ?? "";
  if (/^multipart\/form-data/i.test(type) && takesMedia(url.pathname) && (isStream(body) || body instanceof Blob)) {
    ({ start, body } = await readAhead(body, signal));
    init = { ...init, body, duplex: "half" } as RequestInit;
  }
  return {
    method: (init?.method ?? request?.method ?? "GET").toUpperCase(),
    ...{ url, headers, send: () => inner(input, init), signal, body: start ? new Uint8Array() : bytesOf(body) },
    form: start ?? (Object.prototype.toString.call(body) === "[object FormData]" ? (body as FormData) : undefined),
    isRepeatable: !isStream(body),
  };
}

const isStream = (body: unknown): boolean => Symbol.asyncIterator in Object(body) || "getReader" in Object(body);

function bytesOf(body: unknown): Uint8Array {
  if (typeof body === "string") return utf8(body);
  if (ArrayBuffer.isView(body)) return new Uint8Array(body.buffer, body.byteOffset, body.byteLength);
  return body instanceof ArrayBuffer ? new Uint8Array(body) : new Uint8Array();
}

export function callOf(request: Seen, options: FetchOptions): { call: Call; isEstimated: boolean; answers: number } {
  const inner: FetchFields = check.fields("the context", options.context?.() ?? {}, FIELDS);
  const found = estimate(
    options.provider ?? request.url.host,
    request.url.pathname + request.url.search,
    request.form ?? request.body,
    request.method,
  );
  const unitsOf = (field: string, it: FetchFields["cost"]): Record<string, number> | undefined =>
    check.optional(field, typeof it === "function" ? it(request) : it, check.units);
  const cost = unitsOf("cost", inner.cost ?? options.cost);
  // An upper bound belongs to the cost that it was given with.
  const costMax = unitsOf("costMax", inner.cost ? inner.costMax : (inner.costMax ?? options.costMax));
  const lowered = Object.entries(costMax ?? {}).map(
    ([it, most]) => [it, Math.min(own(found.cost, it) ?? 0, most)] as const,
  );
  const labels = { ...options.labels, ...check.optional("labels", inner.labels, checkLabels) };
  // A caller's own cost says that the request uses something. The label also needs room, beside `provider`.
  const isFree = found.generatesNothing && !cost && !costMax && Object.keys(labels).length <= LABELS_MAX - 2;
  const call = {
    target: options.target,
    tenant: inner.tenant ?? options.tenant,
    priority: inner.priority ?? options.priority,
    labels: { ...found.labels, ...(isFree && { generates: "nothing" }), ...labels },
    cost: cost ?? { ...found.cost, ...Object.fromEntries(lowered) },
    costMax: cost ? costMax : { ...found.costMax, ...costMax },
    deadlineMs: check.optional("deadlineMs", inner.deadlineMs ?? options.deadlineMs, check.range(0, DURATION_MAX_MS)),
  };
  return { call, isEstimated: !cost, answers: found.answers };
}

/**
 * Reads the start of a form that is a stream, as OpenAI's SDK makes of a streamed file, to find its model. What takes the
 * place of the body is its bytes if they have all come, or else a stream. Throws what the body throws, or the signal's reason.
 */
async function readAhead(
  body: unknown,
  signal: AbortSignal | undefined,
): Promise<{ start: Uint8Array; body: unknown }> {
  // A response turns every kind of body that `fetch` takes into a stream of bytes.
  const reader = (new Response(body as Blob).body as ReadableStream<Uint8Array>).getReader();
  const [chunks, until] = [[] as Uint8Array[], now() + FORM_AHEAD_MS];
  const joined = async (): Promise<Uint8Array> => new Uint8Array(await new Blob(chunks.splice(0)).arrayBuffer());
  let next = reader.read();
  for (let bytes = 0; bytes < FORM_AHEAD_BYTES_MAX && now() < until; next = reader.read()) {
    const read = await abortable(within(until - now(), next), signal);
    if (!read) break;
    if (read.done) {
      const whole = await joined();
      return { start: whole, body: whole };
    }
    chunks.push(read.value);
    bytes += read.value.length;
  }
  // An error of the read that is under way reaches whoever pulls it, and the call may never be sent.
  next.catch(() => undefined);
  const start = await joined();
  const unread = [...(start.length > 0 ? [{ done: false as const, value: start }] : []), next];
  const pull = async (controller: ReadableStreamDefaultController<Uint8Array>): Promise<void> => {
    const read = await (unread.shift() ?? reader.read());
    if (read.done) controller.close();
    else controller.enqueue(read.value);
  };
  return { start, body: new ReadableStream({ pull, cancel: (why) => reader.cancel(why) }, { highWaterMark: 0 }) };
}
