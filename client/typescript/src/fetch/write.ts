/**
 * Checks a grant when its request is about to be written. Until then, a handshake or a busy event loop may have used up the
 * reply window. The standard `fetch` does not tell that moment, but Node's does, by the diagnostics channels of undici.
 */

import { causesOf } from "../transport/reply.js";

const LATE = "WEIR_GRANT_LATE";

interface Check {
  /** Until a request has taken the check. A redirect, or a request that inherits this context by a socket, does not. */
  origin: string | undefined;
  mayWrite: (() => boolean) | undefined;
}

interface Message {
  readonly request: { readonly origin: unknown };
  readonly socket: { readonly alpnProtocol?: unknown; destroy(error: Error): void };
}

/** `null` in a runtime without these channels. */
let checks: ReturnType<typeof subscribed> | undefined;

function subscribed() {
  const { process } = globalThis as { process?: Partial<NodeJS.Process> };
  if (!process?.versions?.undici || !process.getBuiltinModule) return null;
  const channels = process.getBuiltinModule("node:diagnostics_channel");
  const storage = new (process.getBuiltinModule("node:async_hooks").AsyncLocalStorage)<Check>();
  const taken = new WeakMap<object, Check>();
  channels.subscribe("undici:request:create", (message) => {
    const [{ request }, check] = [message as Message, storage.getStore()];
    if (check?.origin !== String(request.origin)) return;
    check.origin = undefined;
    taken.set(request, check);
  });
  channels.subscribe("undici:client:sendHeaders", (message) => {
    const { request, socket } = message as Message;
    // Only the end of its connection stops the write, and over HTTP/2 other requests share that.
    if (socket.alpnProtocol === "h2" || taken.get(request)?.mayWrite?.() !== false) return;
    socket.destroy(Object.assign(new Error("the grant is late"), { code: LATE }));
  });
  return storage;
}

/** Runs `send`. Its request to the URL is stopped before its first byte unless `mayWrite` is true then. */
export async function checked(url: URL, mayWrite: () => boolean, send: () => Promise<Response>): Promise<Response> {
  if (checks === undefined) checks = subscribed();
  const check: Check = { origin: url.origin, mayWrite };
  try {
    return await (checks ? checks.run(check, send) : send());
  } finally {
    // A socket keeps the context in which it was opened, and must not keep the grant.
    check.origin = check.mayWrite = undefined;
  }
}

/** True for the error of a request that was stopped in this way. */
export const wasStopped = (error: unknown): boolean => causesOf(error).includes(LATE);
