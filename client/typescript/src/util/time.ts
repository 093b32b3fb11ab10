/** Timers and signals that leave nothing behind. All times are milliseconds. */

import { TIMER_MAX_MS } from "../limits.js";

export const now = (): number => performance.now();

/** Between half of the time and all of it, so that a fleet does not ask in step. */
export const jittered = (ms: number): number => ms * (0.5 + Math.random() / 2);

/** Measures a time that includes a suspension of the machine, which only the wall clock shows. */
export function stopwatch(): () => number {
  const [began, beganWall] = [now(), Date.now()];
  // The wall clock has whole milliseconds, and must not win by rounding.
  return () => Math.max(now() - began, Date.now() - beganWall - 2);
}

/** Starts a timer, and returns what stops it. One in the background does not keep the process alive. */
export function after(ms: number, then: () => void, isBackground = false): () => void {
  const timer = setTimeout(then, Math.min(Math.max(ms, 0), TIMER_MAX_MS));
  // Outside of Node a timer is a number.
  if (isBackground) (timer as { unref?: () => void }).unref?.();
  return () => clearTimeout(timer);
}

const listeners = new WeakMap<AbortSignal, Set<() => void>>();

/** Returns what ends the listening. A signal gets one listener however many calls share it, or Node would warn. */
export function onAbort(signal: AbortSignal | undefined, then: () => void): () => void {
  if (signal?.aborted) then();
  if (!signal || signal.aborted) return () => undefined;
  const all = listeners.get(signal) ?? new Set();
  if (!listeners.has(signal)) {
    listeners.set(signal, all);
    listen(signal, all);
  }
  all.add(then);
  return () => void all.delete(then);
}

// A function of its own, so that the listener does not hold on to the first caller's closure.
function listen(signal: AbortSignal, all: Set<() => void>): void {
  signal.addEventListener("abort", () => all.forEach((it) => it()), { once: true });
}

/** The promise's result, or the signal's reason if that comes first. */
export async function abortable<T>(promise: Promise<T>, signal: AbortSignal | undefined): Promise<T> {
  if (!signal) return promise;
  let stop = (): void => undefined;
  const aborted = new Promise<never>((_, reject) => {
    stop = onAbort(signal, () => reject(signal.reason as Error));
  });
  try {
    return await Promise.race([aborted, promise]);
  } finally {
    stop();
  }
}

/** Throws the signal's reason if that comes first. */
export async function sleep(ms: number, signal?: AbortSignal, isBackground = false): Promise<void> {
  let stop = (): void => undefined;
  try {
    await abortable(new Promise<void>((resolve) => (stop = after(ms, resolve, isBackground))), signal);
  } finally {
    stop();
  }
}

/** The promise's result, or `undefined` if the time passes first. */
export async function within<T>(ms: number, promise: Promise<T>): Promise<T | undefined> {
  let stop = (): void => undefined;
  try {
    return await Promise.race([promise, new Promise<undefined>((end) => (stop = after(ms, () => end(undefined))))]);
  } finally {
    stop();
  }
}
