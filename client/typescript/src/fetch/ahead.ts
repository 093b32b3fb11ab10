/** Reads the start of a form that is a stream, to find its model. OpenAI's SDK streams a file that it is given as a stream. */

import { FORM_AHEAD_BYTES_MAX, FORM_AHEAD_MS } from "../limits.js";
import { abortable, now, within } from "../util/time.js";

export interface Ahead {
  readonly start: Uint8Array;
  /** Takes the place of the body: its bytes if they have all come, or else a stream with all of them. */
  readonly body: Uint8Array | ReadableStream<Uint8Array>;
}

/** Throws what the body throws, or the signal's reason. */
export async function readAhead(body: unknown, signal: AbortSignal | undefined): Promise<Ahead> {
  // A response turns every kind of body that `fetch` takes into a stream of bytes.
  const reader = (new Response(body as Blob).body as ReadableStream<Uint8Array>).getReader();
  const [chunks, until] = [[] as Uint8Array[], now() + FORM_AHEAD_MS];
  let next = reader.read();
  for (let bytes = 0; bytes < FORM_AHEAD_BYTES_MAX && now() < until; next = reader.read()) {
    const read = await abortable(within(until - now(), next), signal);
    if (!read) break;
    if (read.done) {
      const whole = joined(chunks);
      return { start: whole, body: whole };
    }
    chunks.push(read.value);
    bytes += read.value.length;
  }
  // An error of the read that is under way reaches whoever pulls it, and the call may never be sent.
  next.catch(() => undefined);
  const start = joined(chunks);
  const unread = [...(start.length > 0 ? [{ done: false as const, value: start }] : []), next];
  const pull = async (controller: ReadableStreamDefaultController<Uint8Array>): Promise<void> => {
    const read = await (unread.shift() ?? reader.read());
    if (read.done) controller.close();
    else controller.enqueue(read.value);
  };
  return { start, body: new ReadableStream({ pull, cancel: (why) => reader.cancel(why) }, { highWaterMark: 0 }) };
}

function joined(chunks: Uint8Array[]): Uint8Array {
  const bytes = new Uint8Array(chunks.reduce((sum, it) => sum + it.length, 0));
  let at = 0;
  for (const chunk of chunks.splice(0)) {
    bytes.set(chunk, at);
    at += chunk.length;
  }
  return bytes;
}
